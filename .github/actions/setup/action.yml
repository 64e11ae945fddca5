name: Set up
description: Installs Node.js, Go, Java and Python, and restores the Go programs that earlier runs have built.
runs:
  using: composite
  steps:
    - uses: actions/setup-node@v5
      with:
        node-version: 26
    - uses: actions/setup-go@v6
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-java@v5
      with:
        distribution: temurin
        java-version: 25
    - uses: actions/setup-python@v6
      with:
        python-version: "3.15"
    - uses: actions/cache@v4
      with:
        path: ~/.cache/kvd-test
        key: go-programs-${{ github.job }}-${{ hashFiles('test/etcd/**', 'packages/store/etcd/test/programs/**') }}
        restore-keys: go-programs-
