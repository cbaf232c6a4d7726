# The commands of the project: the same for people and for CI (.ci/run).
#   make test    units, the simulation, the stores and the main job      make test-all  those and most other tests
#   make test-slow  the slowest tests, which make test-all leaves out
#   make demo    the main job on the embedded store
#   make bench   the figures, target/bench.json          make check   format, lints, licences, docs
#   make package the Debian package, target/package  make lab     three hosts with it, to play with
#   make soak    every test, for hours (ONLY=NAME: some)  make guests  only build the guests' software
#   make guest-debian  only build the Debian guest (minutes the first time)
#   make web     the page of the browser console (needs npm); the next build of the program embeds it
# Each installs what it misses when it runs as root on Debian (tests/install); otherwise it says what is missing.

CARGO ?= cargo
# make soak: each fuzz target for so many seconds, simulated clusters, nodes killed in a row during real transfers, and rounds of
# faults for Debian's services and for a database of three servers
FUZZ ?= 30
SEEDS ?= 2000
ROUNDS ?= 20
# make lab: switch (a floating address on one switch), bridge (the guest on the hosts' segment) or anycast (two routers with BGP)
LAB ?= switch
# Other people's disks that only make soak boots
IMAGES := alpine-arm64 alpine-x86-64 debian-arm64 installer-arm64 installer-x86-64 live-x86-64
# All test programs, as cargo finds them. make test runs all but the long ones, and of end_to_end only the main job.
TEST_DIRECTORIES := tests machine/tests machine/diskimage/tests nat/tests netbridge/tests src/membership/tests
PROGRAMS := simulation $(notdir $(basename $(wildcard $(TEST_DIRECTORIES:=/*.rs))) \
	$(patsubst %/main.rs,%,$(wildcard $(TEST_DIRECTORIES:=/*/main.rs))))
LONG := documents end_to_end firmware lab released strict systems time_travel
MAIN_JOB := demo::it_prints_one_json_object faults::sequencer_killed_on_sqlite services::stock_clients
# CI has no time for these on a slow host, and the default installation depends least on them. make test-slow and make soak run them.
SLOW := images::debian_boots snapshots::debian change::linux checkpoints::all_nodes checkpoints::a_node_that_lost \
	recovery::damage_in_a_copy debian::mail_ debian::a_clock_is_set debian::the_clock_is_right debian::it_reboots debian::a_panic \
	evict::a_sequencer_with evict::one_node_down growing::linux_grows processors::linux_gets screen::people_use web::two_people_share \
	drill::elsewhere hosts::hosts_are_ what_happens_to_hosts one_switch::a_floating demo::installed::a_bare_copy \
	faults::kills_in_a_row faults::everybody_loses faults::follower_killed_and_restarted_on_postgres faults::the_ingress_node \
	hostile::a_node_with_another_cluster_key database::a_client_does_not every_service_of_freertos costs::a_restored_machine \
	arm64::access_flags arm64::programs_cut_and_restored arm64::programs_end_in_the_same arm64::a_host_without arm64::where_the_engine \
	arm64::the_size_of debian::quirks:: debian::growing:: debian::seats:: debian::transports:: debian::debugger:: debian::an_entry_of_a_second \
	debian::where_the_engine debian::the_size_of debian::restored_in_another debian::what_changes debian::debian_from_its_disk smp::linux:: \
	firmware::boot_loaders firmware::linux_finds firmware::uefi_draws firmware::uefi_finds firmware::uefi_starts pc::screen::
# Always the whole workspace: another choice of packages has other features, and is compiled again.
ALL := --release --workspace
export RUSTC_WRAPPER ?= $(CURDIR)/tests/rustc
# nextest where it is installed; otherwise cargo's own runner, with one test at a time if clusters are among them
ifeq ($(shell $(CARGO) nextest --version >/dev/null 2>&1 && echo yes),yes)
TEST := $(CARGO) nextest run $(ALL) --config-file tests/nextest.toml
CLUSTERS := --test-threads=3 --
else
TEST := $(CARGO) test $(ALL)
CLUSTERS := -- --test-threads=1
endif

.PHONY: demo test test-all test-slow bench check soak package lab web guests guest-debian guest-pc guest-micropython guest-images clients install-build install-web install-lint install-debian install-postgresql install-etcd install-quick install-test install-soak

# What is built on the way is told on standard error: standard output belongs to the demo (DEMO="--json").
# DEMO="--guest door" needs the program of an intruder, which is never installed.
# DEMO="--guest ldap" and DEMO="--guest mail" need the clients' libraries, too, and Debian, which the program builds for its board.
# DEMO="--rtt 20ms" needs PostgreSQL, and DEMO="--store etcd" needs etcd.
# A newcomer waits for the compiler, and the default guest needs no optimized node, and no processor but its own.
# Other guests get the program of the tests: an example has their features.
OTHER_GUEST := $(findstring --guest,$(DEMO))
ONCE := --config profile.dev.incremental=false --config profile.dev.codegen-units=1 --config profile.dev.build-override.codegen-units=1
demo: guests $(if $(findstring ldap,$(DEMO))$(findstring mail,$(DEMO)),install-debian clients) $(if $(findstring office,$(DEMO)),install-debian) \
		$(if $(findstring --rtt,$(DEMO))$(findstring --apart,$(DEMO)),install-postgresql) $(if $(findstring etcd,$(DEMO)),install-etcd)
	@$(CARGO) build $(if $(OTHER_GUEST),$(ALL) --example intruder,--no-default-features $(ONCE)) --bin quorate
	@$${CARGO_TARGET_DIR:-target}/$(if $(OTHER_GUEST),release,debug)/quorate demo $(DEMO)

web: install-web
	@src/node/page/build >&2

guests: install-build
	@tests/guests/freertos/build >&2

guest-debian: install-debian
	@tests/guests/debian/build >&2

guest-pc: install-test
	@tests/guests/pc/build >&2
	@tests/guests/images/sata >&2
	@tests/guests/debian/build --board pc-x86-64 --kernel >&2
	@tests/guests/debian/build --board pc-x86-64 >&2

guest-micropython: install-test
	@tests/guests/micropython/build >&2

guest-images: install-soak
	@for system in $(IMAGES); do tests/guests/images/build $$system >&2 || exit; done

clients: install-test
	@tests/clients/python >&2

test: install-quick web guests
	$(TEST) --lib $(addprefix --test ,$(sort $(filter-out $(LONG),$(PROGRAMS))))
	$(TEST) --test end_to_end $(CLUSTERS) $(MAIN_JOB)

# Examples in the documentation first, so that the closing line is that of the tests.
test-all: test guest-debian guest-pc guest-micropython clients
	$(CARGO) test $(ALL) --doc --quiet
	$(CARGO) build $(ALL) --example intruder
	$(TEST) $(addprefix --test ,$(LONG)) $(CLUSTERS) $(addprefix --skip ,$(MAIN_JOB) $(SLOW))

test-slow: web guests guest-debian guest-pc clients
	$(TEST) $(addprefix --test ,$(LONG)) $(CLUSTERS) $(SLOW)

bench: guests guest-debian clients install-soak
	$(CARGO) bench --workspace --bench figures
	$(if $(QUORATE_BENCH),,QUORATE_SEEDS=2000 $(CARGO) test $(ALL) --test simulation seeds_ -- --nocapture)

check: install-lint
	tests/lint/run
	$(CARGO) fmt --all --check
	$(CARGO) clippy $(ALL) --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(ALL) --no-deps --document-private-items
	$(CARGO) test $(ALL) --quiet --test licences

package: install-build web
	@$(CARGO) build --release --bin quorate
	@systemd/build-deb target/release/quorate target/package

lab: guests install-test package
	@QUORATE_LAB=$(LAB) $(CARGO) test $(ALL) --quiet --test lab -- --ignored --exact play --nocapture

soak: install-soak web guests guest-debian guest-pc guest-micropython clients
	CARGO=$(CARGO) FUZZ=$(FUZZ) SEEDS=$(SEEDS) ROUNDS=$(ROUNDS) tests/soak $(ONLY)

install-build:
	@tests/install build

install-web:
	@tests/install web

install-lint:
	@tests/install lint

install-debian:
	@tests/install debian

install-postgresql:
	@tests/install postgresql

install-etcd:
	@tests/install etcd

install-quick:
	@tests/install quick

install-test:
	@tests/install test

install-soak:
	@tests/install soak
