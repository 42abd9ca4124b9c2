# Each target sets up what it needs, inside this folder. See CONTRIBUTING.md and docs/internals/checks.md.
#
#   make demo     place keys, kill a datacenter, and check that nothing was lost; it compiles
#                 only the kernels, and `make build` or `make test` adds the rest
#   make test     run the daily tests
#   make soak     run the long tests that have not passed yet, as a release needs
#   make search   run all tests with many new seeds, random examples and long runs
#   make model    check the models of founding and recovery with Spin
#   make bench    measure the headlines beside their peers; ARGS=--all measures everything
#   make page     measure all published figures, as root, and write them into the pages
#   make build · make lint · make docs · make clean
#
#   PYTHON=python3.15   selects another interpreter (3.14 or newer)
#   ARGS="-k ring"      passes arguments to pytest, to the demo or to the benchmarks
#   WORKERS=0           runs the tests in one process instead of several
#   MINUTES=10          ends a soak after that time; the next one goes on where it stopped
#   PROGRESS=FILE       keeps the results of the soak there, and not in ~/.local/state
#   SCALE=10 SEED=7     makes a search ten times as long, and repeats the search of that seed
#
# RINGLEADER_BUILD selects what `make build` compiles:
#
#   release     the default
#   unoptimized the same, compiled in half the time
#   debug       bounds checks and C assertions
#   trace       line coverage of .pyx files (.ci/coverage)
#   sanitize    address and undefined-behavior sanitizers (.ci/sanitize)

PYTHON  ?= python3
VENV    ?= .venv
ARGS    ?=
# Tests that start servers mostly wait, so four workers keep two cores busy.
WORKERS ?= 4
# But the soak's clusters are larger. More than two at a time lose their leaders for lack of CPU.
soak search: WORKERS = 2
MINUTES ?=
SCALE   ?= 1
SEED    ?= $(shell date +%s)

# Many containers set it. Then each process that a test starts compiles all its imports again.
unexport PYTHONDONTWRITEBYTECODE

# Python that is compiled as it stands: `COMPILED` in kernels.py.
KERNELS := python/ringleader/kernels.py
CORES   := $(subst .,/,$(shell sed -n '/^COMPILED = /,/^$$/s/.*"\(.*\)",.*/\1/p' $(KERNELS)))
KERNEL_SOURCES := setup.py pyx/building.py $(wildcard csrc/*.[ch] pyx/*.pyx pyx/*.h) \
	$(shell find pyx python -name '*.pxd') $(wildcard python/ringleader/pure.txt)
SOURCES := $(KERNEL_SOURCES) $(KERNELS) $(CORES:%=python/%.py)
TOOLS   := $(VENV)/.tools
BUILT   := $(VENV)/.built
# The demo needs only the kernels. But it keeps a whole build, once there is one.
DEMO_BUILT := $(or $(wildcard $(BUILT)),$(VENV)/.kernels)
VERSION := $(shell sed -n 's/^version = "\(.*\)"/\1/p' pyproject.toml)
# The results of the soak so far, which outlast this clone. A new version begins without any.
PROGRESS ?= $(or $(XDG_STATE_HOME),$(HOME)/.local/state)/ringleader-soak/$(VERSION).jsonl
# The benchmarks have an environment of their own, because numba often needs an older NumPy than
# the tests. Both environments load the same build, which runs with every NumPy that we support.
BENCH   := .venv-bench
# Only these runs of the benchmarks need all peers.
ALL_PEERS ?= $(filter --all --page --only --only=% --small,$(ARGS))

# Python compiles the modules that it imports, which are a small part of those installed.
PIP     := -m pip install --quiet --disable-pip-version-check --no-compile
INSTALL := $(VENV)/bin/python $(PIP)
# An editable install that compiles nothing: pip would compile from scratch each time.
EDITABLE := RINGLEADER_BUILD=skip $(INSTALL) --no-build-isolation --editable
PYTEST   = $(VENV)/bin/python -m pytest -q -n $(WORKERS) --dist loadfile --no-loadscope-reorder
# Packages are downloaded while the extensions compile.
SET_UP  := $(MAKE) --no-print-directory --silent -j2

.PHONY: help build demo test soak soak-set-up search model kazoo bench bench-set-up page page-set-up compared docs lint clean

help:
	@sed -n '/^$$/q; s/^# \{0,1\}//p' Makefile

build: $(TOOLS)
	@+$(SET_UP) $(BUILT) $(VENV)/.test

demo: $(TOOLS)
	@+$(SET_UP) $(DEMO_BUILT) $(VENV)/.demo
	@$(VENV)/bin/python -m ringleader demo $(ARGS)

# A test keeps its files only if it fails outside its fixtures, because nodes write gigabytes.
test: build
	RINGLEADER_SOAK=0 PYTHONHASHSEED=0 $(PYTEST) -o tmp_path_retention_policy=failed $(ARGS)

# Without the equals sign, pytest would take an existing file for a test, and miss the plugins.
soak: soak-set-up
	RINGLEADER_SOAK=0 PYTHONHASHSEED=0 $(PYTEST) -m soak --progress="$(PROGRESS)" $(MINUTES:%=--minutes %) $(ARGS)

search: soak-set-up
	RINGLEADER_SOAK=$(SCALE) RINGLEADER_SEED=$(SEED) $(PYTEST) -m "daily or ci or soak or search" \
		-o faulthandler_timeout=0 $(ARGS)

soak-set-up: build
	@$(INSTALL) --group web --group lint --group docs --group tooz
	@.ci/frameworks --install
	@.ci/kubernetes

model: build
	RINGLEADER_NEEDS_ALL=1 PYTHONHASHSEED=0 $(VENV)/bin/python -m pytest -q -n 2 --dist worksteal \
		tests/model/test_*.py $(ARGS)

kazoo: build
	$(INSTALL) --group kazoo
	PYTHONPATH=tests $(VENV)/bin/python -m cluster.kazoo_suite $(ARGS)

bench: bench-set-up
	@$(BENCH)/bin/python -m bench $(ARGS)

bench-set-up: $(TOOLS)
	@+$(SET_UP) $(BUILT) $(BENCH)/$(if $(ALL_PEERS),.all-peers,.headlines)

# It measures only what this commit still lacks.
page: page-set-up
	$(BENCH)/bin/python -m bench --page --resume $(ARGS)
	$(BENCH)/bin/python -m bench.page

page-set-up: $(TOOLS)
	@+$(SET_UP) $(BUILT) $(BENCH)/.all-peers
	@+$(SET_UP) $(BENCH)/.threads
	@.ci/frameworks --install

$(BENCH)/.threads: $(SOURCES) $(shell find python -name '*.py')
	.ci/platforms --threads
	@touch $@

compared: build
	mkdir -p build
	$(VENV)/bin/python -m ringleader compare consensus --json build/consensus.json --force $(ARGS)
	$(VENV)/bin/python docs/generate.py --compared build/consensus.json

docs: $(TOOLS)
	$(INSTALL) --group docs
	$(VENV)/bin/python -m sphinx -W --keep-going -q -b html docs build/docs
	@echo "open build/docs/index.html"

lint: build
	$(INSTALL) --group lint
	.ci/lint $(VENV)/bin

$(TOOLS): pyproject.toml
	$(eval MISSING := $(shell .ci/prerequisites $(PYTHON)))$(if $(MISSING),$(error $(MISSING)))
	@echo "Setting up $(VENV)."
	@test -x $(VENV)/bin/pip || $(PYTHON) -m venv $(VENV)
	@$(INSTALL) --upgrade "pip>=25.1"
	@$(INSTALL) --group build
	@touch $@

$(BUILT): $(TOOLS) $(SOURCES)
	@echo "Compiling the extensions. The first time, this takes a few minutes."
	@RINGLEADER_PURE=0 $(VENV)/bin/python setup.py --quiet build_ext --inplace
	@touch $@

$(VENV)/.kernels: $(TOOLS) $(KERNEL_SOURCES)
	@echo "Compiling the kernels. The first time, this takes a minute or two."
	@RINGLEADER_PURE=cores $(VENV)/bin/python setup.py --quiet build_ext --inplace
	@touch $@

$(VENV)/.demo: $(TOOLS)
	@echo "Installing the packages that the demo needs."
	@$(EDITABLE) ".[demo]"
	@touch $@

$(VENV)/.test: $(TOOLS)
	@echo "Installing the packages that the tests need."
	@$(EDITABLE) ".[all]" --group test
	@# This compiles the tests and their imports to bytecode once. Each worker would do it again.
	@RINGLEADER_PURE=1 $(VENV)/bin/python -m pytest --collect-only >/dev/null 2>&1 || true
	@touch $@

$(BENCH)/.headlines: $(TOOLS)
	@echo "Setting up $(BENCH) with the peers of the headlines."
	@test -x $(BENCH)/bin/pip || $(VENV)/bin/python -m venv $(BENCH)
	@$(BENCH)/bin/python $(PIP) --upgrade "pip>=25.1"
	@$(BENCH)/bin/python $(PIP) --group build --group bench
	@RINGLEADER_BUILD=skip $(BENCH)/bin/python $(PIP) --no-build-isolation --editable ".[node]" --group bench
	@touch $@

$(BENCH)/.all-peers: $(BENCH)/.headlines bench/requirements.txt
	@echo "Installing all other peers."
	@RINGLEADER_BUILD=skip $(BENCH)/bin/python $(PIP) --no-build-isolation --editable ".[all]" \
		-r bench/requirements.txt
	@touch $@

clean:
	rm -rf build dist $(VENV) $(BENCH) pyx/*.c
	find python -name '*.so' -delete
	find . -name __pycache__ -prune -exec rm -rf {} +
