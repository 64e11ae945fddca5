name: Set up
description: Installs Node.js and Go, and restores the Go programs that earlier runs have built.
inputs:
  node-version:
    description: The release of Node.js.
    required: true
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v5
      with:
        node-version: ${{ inputs.node-version }}
    - uses: actions/setup-go@v6
      with:
        go-version: stable
        cache: false
    - uses: actions/cache@v4
      with:
        path: ~/.cache/kvd-test
        key: go-programs-${{ github.job }}-${{ hashFiles('test/etcd/**', 'packages/store/etcd/test/programs/**') }}
        restore-keys: go-programs-
