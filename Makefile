# make demo · make test · make quick · make build · make bench · make docs: each sets up what it needs,
# in the folder itself.  CONTRIBUTING.md says when to take which.
#
#   PYTHON=python3.12 make test     another interpreter (3.11 or newer)
#   ARGS="-k ring" make test        arguments for pytest, or for the demo
#
# RINGLEADER_BUILD selects what `make build` compiles:
#
#   release     the default
#   unoptimized the same, compiled in half the time
#   debug       bounds checks and C assertions
#   trace       line coverage of .pyx files (.ci/coverage)
#   sanitize    address and undefined-behavior sanitizers (.ci/sanitize)

PYTHON ?= python3
VENV   ?= .venv
ARGS   ?=

# Many containers set it. Then each process that a test starts compiles all its imports again.
unexport PYTHONDONTWRITEBYTECODE

# The newest Python here, pyenv's too, has the most peers to compare with (fastring needs 3.13).
BENCH_PYTHON ?= $(shell for p in python3.13 $(wildcard $(HOME)/.pyenv/versions/3.13*/bin/python3) \
	python3.12 $(PYTHON); do \
	$$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo $$p && break; done)

# Python that is compiled as it stands: `COMPILED` in kernels.py.
KERNELS := python/ringleader/kernels.py
CORES   := $(subst .,/,$(shell sed -n '/^COMPILED = /,/^$$/s/.*"\(.*\)",.*/\1/p' $(KERNELS)))
SOURCES := setup.py $(KERNELS) $(CORES:%=python/%.py) \
	$(wildcard csrc/*.[ch] pyx/*.pyx pyx/*.h) $(shell find pyx python -name '*.pxd')
READY   := $(VENV)/.ready
BUILT   := $(VENV)/.built
BENCH   := .venv-bench
BENCH_READY := $(BENCH)/.ready

.PHONY: help build demo test quick kazoo bench compared docs lint clean

help:
	@sed -n '1,13s/^# \{0,1\}//p' Makefile

build: $(BUILT)

demo: $(BUILT)
	$(VENV)/bin/python -m ringleader demo $(ARGS)

test: $(BUILT)
	$(VENV)/bin/python -m pytest $(ARGS)

quick: $(BUILT)
	RINGLEADER_QUICK=1 $(VENV)/bin/python -m pytest -q -n auto --dist worksteal -m "not slow" $(ARGS)

kazoo: $(BUILT)
	$(VENV)/bin/python -m pip install --quiet --group kazoo
	$(VENV)/bin/python tests/kazoo_suite.py $(ARGS)

bench: $(BENCH_READY)
	$(BENCH)/bin/python -m bench $(ARGS)

compared: $(BUILT)
	mkdir -p build
	$(VENV)/bin/python -m ringleader compare consensus --json build/consensus.json --force $(ARGS)
	$(VENV)/bin/python docs/generate.py --compared build/consensus.json

docs: $(BUILT)
	$(VENV)/bin/python -m pip install --quiet --group docs
	$(VENV)/bin/python -m sphinx -W --keep-going -q -b html docs build/docs
	@echo "open build/docs/index.html"

lint: $(BUILT)
	$(VENV)/bin/python -m pip install --quiet --group lint
	.ci/lint $(VENV)/bin

# What changed since it was compiled last, and only that.
$(BUILT): $(READY) $(SOURCES)
	$(VENV)/bin/python setup.py --quiet build_ext --inplace
	@touch $@

# An editable install.  It compiles nothing: pip would do it in a folder of its own, from nothing each time.
$(READY): pyproject.toml
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || \
		{ echo "ringleader needs Python 3.11 or newer; try PYTHON=python3.12 make $(MAKECMDGOALS)"; exit 1; }
	@test -x $(VENV)/bin/python || $(PYTHON) -m venv $(VENV) || \
		{ echo "no venv module here: apt-get install python3-venv python3-dev"; rm -rf $(VENV); exit 1; }
	$(VENV)/bin/python -m pip install --quiet --upgrade "pip>=25.1"
	$(VENV)/bin/python -m pip install --quiet --group build --group test
	RINGLEADER_PURE=1 $(VENV)/bin/python -m pip install --quiet --no-build-isolation --editable ".[all]"
	@touch $@

$(BENCH_READY): $(SOURCES) $(shell find python -name '*.py') pyproject.toml bench/requirements.txt
	@test -x $(BENCH)/bin/python || $(BENCH_PYTHON) -m venv $(BENCH)
	$(BENCH)/bin/python -m pip install --quiet --upgrade "pip>=25.1"
	$(BENCH)/bin/python -m pip install --quiet ".[all]" -r bench/requirements.txt
	@touch $@

clean:
	rm -rf build dist $(VENV) $(BENCH) pyx/*.c
	find python -name '*.so' -delete
	find . -name __pycache__ -prune -exec rm -rf {} +
