packages:
  - packages/*/*

# Tests and scripts in the root import our packages. They are not in its package.json, because npm, which reads it when
# somebody installs kvd from its git URL, does not know workspaces of pnpm.
publicHoistPattern: ["@kvd/*"]

# pnpm refuses an install while a package's build script is neither allowed nor refused.
# classic-level ships prebuilt binaries; esbuild's script picks its binary.
allowBuilds:
  classic-level: false
  esbuild: true
  protobufjs: false

overrides:
  # The SDK that the tests use supports no later version, and kvd/otel must get the same copy.
  "@opentelemetry/api": ~1.9.0
