name: install-wheel
description: Installs the wheel that the job `wheels` has built on one system for `.python-version`.
inputs:
  os:
    description: The system, as the matrix of that job names it.
    required: true
runs:
  using: composite
  steps:
    - uses: actions/setup-python@v6
      with:
        python-version-file: .python-version
    - uses: actions/download-artifact@v6
      with:
        name: wheels-${{ inputs.os }}
        path: wheelhouse
    - shell: bash
      run: |
        python -m pip install --no-index --no-deps --find-links wheelhouse ringleader
        python -m pip install "ringleader[replicated]"
