# The commands of the project: the same for people and for CI (.ci/run).
#   make test    units, the simulation, the stores and the main job      make test-all  the fixed set: all but the slow tests
#   make test-slice  the slice of the slow tests that the commit chooses  make test-slow  all slow tests
#   make demo    the main job on the embedded store
#   make bench   the figures, target/bench.json          make check   format, lints, licences, docs
#   make package the Debian package, target/package  make lab     three hosts with it, to play with
#   make soak    every test, for hours (ONLY=NAME: some)  make guests  only build the guests' software
#   make guest-debian  only build the Debian guest (minutes the first time)
#   make package ARCH=arm64  the package for arm64 hosts, from a host of either kind
#   make web     the page of the browser console (needs npm); the next build of the program embeds it
# Each installs what it misses when it runs as root on Debian (tests/install); otherwise it says what is missing.

export CARGO ?= cargo
# make soak: each fuzz target for so many seconds, simulated clusters, nodes killed in a row during real transfers, and rounds of
# faults for Debian's services and for a database of three servers
FUZZ ?= 30
SEEDS ?= 2000
ROUNDS ?= 20
# make lab: switch (a floating address on one switch), bridge (the guest on the hosts' segment) or anycast (two routers with BGP)
LAB ?= switch
# make package: Debian's name of the architecture. Only the command line sets ARCH, which has other meanings in the environment.
OWN_ARCH := $(shell dpkg --print-architecture 2>/dev/null)
ARCH := $(OWN_ARCH)
# Other people's disks that only slow tests boot
IMAGES := alpine-arm64 alpine-x86-64 debian-arm64 installer-arm64 installer-x86-64 live-x86-64
# Always the whole workspace: another choice of packages has other features, and is compiled again.
ALL := --release --workspace
export RUSTC_WRAPPER ?= $(CURDIR)/tests/rustc

.PHONY: demo test test-all test-slice test-slow run-tests dependencies test-programs all-guests bench check soak package lab picture web guests guest-debian guest-pc guest-micropython guest-images clients install-build install-cross install-web install-lint install-debian install-postgresql install-etcd install-quick install-test install-soak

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
	@tests/guests/debian/build --board pc-x86-64 >&2

guest-micropython: install-test
	@tests/guests/micropython/build >&2

guest-images: install-soak
	@for system in $(IMAGES); do tests/guests/images/build $$system >&2 || exit; done

clients: install-test
	@tests/clients/python >&2

# What each set of tests needs. The sets of one command line run together: `make test test-slice` starts one runner.
SETS := $(filter test test-all test-slice test-slow,$(MAKECMDGOALS))
needs.test := install-quick web guests
needs.test-all := web all-guests
needs.test-slice := install-soak $(needs.test-all)
needs.test-slow := $(needs.test-slice)

test test-all test-slice test-slow: run-tests
	@:

run-tests: dependencies $(foreach set,$(SETS),$(needs.$(set)))
	@tests/run $(SETS) $(if $(ONLY),--only $(ONLY))
	@tests/suite/dependencies keep

dependencies:
	@tests/suite/dependencies restore

all-guests: guests guest-debian guest-pc guest-micropython clients

test-programs: dependencies install-build web
	$(CARGO) test $(ALL) --no-run

bench: guests guest-debian clients install-soak
	$(CARGO) bench --workspace --bench figures
	$(if $(QUORATE_BENCH),,QUORATE_SEEDS=2000 $(CARGO) test $(ALL) --test simulation seeds_ -- --nocapture)

check: dependencies install-lint
	tests/lint/run
	$(CARGO) fmt --all --check
	$(CARGO) clippy $(ALL) --all-targets -- -D warnings
	$(CARGO) test $(ALL) --quiet --doc
	$(CARGO) test $(ALL) --quiet --test licences
	cd tests && python3 -m unittest --quiet suite.test
	@tests/suite/dependencies keep

ifeq ($(ARCH),$(OWN_ARCH))
package: install-build web
	@$(CARGO) build --release --bin quorate
	@systemd/build-deb $${CARGO_TARGET_DIR:-target}/release/quorate target/package
else ifeq ($(ARCH),arm64)
package: install-build install-cross web
	@systemd/cross-cargo build --release --bin quorate
	@systemd/build-deb $${CARGO_TARGET_DIR:-target}/aarch64-unknown-linux-gnu/release/quorate target/package
else
package:
	$(error this host builds no package for ARCH=$(ARCH): leave ARCH out for its own architecture, or write ARCH=arm64)
endif

lab: guests install-test package
	@QUORATE_LAB=$(LAB) $(CARGO) test $(ALL) --quiet --test lab -- --ignored --exact play --nocapture

picture: web guests guest-pc install-soak
	QUORATE_SCREENSHOTS=$(CURDIR)/docs $(CARGO) test $(ALL) --quiet --test end_to_end -- --ignored picture::

soak: install-soak web all-guests
	FUZZ=$(FUZZ) SEEDS=$(SEEDS) ROUNDS=$(ROUNDS) tests/soak $(ONLY)

install-build:
	@tests/install build

install-cross:
	@tests/install cross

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
