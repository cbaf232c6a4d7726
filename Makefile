# The commands of the project: the same for people and for CI (.ci/run).
#   make test    units, simulations, the stores, the data of all releases, and the main job
#   make test-all  every test; an interrupted run continues (ONLY="WORD ...": those with one of these words in their names)
#   make demo    the main job on the embedded store
#   make bench   the figures, target/bench.json          make check   format, lints
#   make package the Debian package, target/package      make lab     three hosts with it, to play with
#   make guests  only build the firmware                 make guest-debian  only build the arm64 Debian guest
#   make package ARCH=arm64  the package for arm64 hosts, from a host of either kind
#   make web     the page of the browser console (needs npm); the next build of the program embeds it
# Each installs what it misses when it runs as root on Debian (tests/install); otherwise it says what is missing.

export CARGO ?= cargo
# make lab: switch (a floating address on one switch), bridge (the guest on the hosts' segment) or anycast (two routers with BGP)
LAB ?= switch
# make package: Debian's name of the architecture. Only the command line sets ARCH, which has other meanings in the environment.
OWN_ARCH := $(shell dpkg --print-architecture 2>/dev/null)
ARCH := $(OWN_ARCH)
# Other people's disks that only slow tests boot
IMAGES := alpine-arm64 alpine-x86-64 debian-arm64 installer-arm64 installer-x86-64 live-x86-64
# Always the whole workspace: another choice of packages has other features, and is compiled again.
ALL := --profile=quick --workspace
export RUSTC_WRAPPER ?= $(CURDIR)/tests/rustc

.PHONY: demo test test-all dependencies test-programs test-guests bench check package lab picture web guests guest-debian guest-pc guest-images clients

# What is built on the way is told on standard error: standard output belongs to the demo (DEMO="--json").
# DEMO="--guest door" needs the program of an intruder, which is never installed.
# DEMO="--guest ldap" and DEMO="--guest mail" need the clients' libraries, too, and Debian, which the program builds for its board.
# DEMO="--rtt 20ms" needs PostgreSQL, and DEMO="--store etcd" needs etcd.
# A newcomer waits for the compiler, and the default guest needs no optimized node, and no processor but its own.
# Other guests get the program of the tests: an example has their features.
OTHER_GUEST := $(findstring --guest,$(DEMO))
ONCE := --config profile.dev.incremental=false --config profile.dev.codegen-units=1 --config profile.dev.build-override.codegen-units=1
demo: guests $(if $(findstring ldap,$(DEMO))$(findstring mail,$(DEMO)),install-debian clients) $(if $(findstring office,$(DEMO)),install-debian) \
		$(if $(findstring --rtt,$(DEMO)),install-postgresql) $(if $(findstring etcd,$(DEMO)),install-etcd)
	@$(CARGO) build $(if $(OTHER_GUEST),$(ALL) --example intruder,--no-default-features $(ONCE)) --bin quorate
	@$${CARGO_TARGET_DIR:-target}/$(if $(OTHER_GUEST),quick,debug)/quorate demo $(DEMO)

web: install-web
	@src/node/page/build >&2

guests: install-build
	@tests/guests/freertos/build >&2

guest-debian: install-debian
	@tests/guests/debian/build >&2

guest-pc: install-pc-x86-64
	@tests/guests/debian/build --board pc-x86-64 >&2

guest-images: install-test-all
	@for system in $(IMAGES); do tests/guests/images/build $$system >&2 || exit; done

clients: install-clients
	@tests/clients/python >&2

test-guests: guests guest-pc clients

test: dependencies install-test web test-guests
	@tests/run test $(if $(ONLY),--only $(ONLY))
	@tests/suite/dependencies keep

test-all: dependencies install-test-all web test-guests guest-debian
	@for guest in pc/build images/sata micropython/build; do tests/guests/$$guest >&2 || exit; done
	@tests/run test-all $(if $(ONLY),--only $(ONLY))
	@tests/suite/dependencies keep

test-programs: dependencies install-build web
	@tests/run --build

dependencies:
	@tests/suite/dependencies restore

bench: install-test-all web test-guests guest-debian
	$(CARGO) bench --bench figures

check: dependencies install-lint
	tests/lint/run
	$(CARGO) fmt --all --check
	$(CARGO) clippy $(ALL) --all-targets -- -D warnings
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

lab: guests install-test-all package
	@QUORATE_LAB=$(LAB) $(CARGO) test $(ALL) --quiet --test lab -- --ignored --exact play --nocapture

picture: web guests guest-pc install-test-all
	QUORATE_SCREENSHOTS=$(CURDIR)/docs $(CARGO) test $(ALL) --quiet --test end_to_end -- --ignored picture::

install-%:
	@tests/install $*
