# Build and final stage are the same base image, so that what was built for one libc and node runs on it.
FROM node:26-bookworm-slim AS build
WORKDIR /src
ENV CI=true
# Dependencies first: this layer is built again only when the lock file changes.
COPY pnpm-lock.yaml pnpm-workspace.yaml ./
RUN npx --yes pnpm@12 fetch
COPY . .
# For `kvd --version`: --build-arg KVD_COMMIT=$(git rev-parse --short HEAD)
ARG KVD_COMMIT
RUN npm run pack -- --out /packed

# The image holds the package that users install, with the LevelDB of the lock file, and only this platform's binary of it.
WORKDIR /app
RUN tar -xzf /packed/kvd-[0-9]*.tgz --strip-components=1 --exclude=package/docs \
 && npm install --no-save --ignore-scripts --no-audit --no-fund \
      "classic-level@$(node -p "require('/src/node_modules/classic-level/package.json').version")" \
 && find node_modules -path '*/prebuilds/*' -type d -not -name "linux-$(node -p process.arch)*" -prune -exec rm -r {} +
# Users' compose files name this path.
RUN mkdir -p packages/kvd/dist && ln -s ../../../bin/dist/health.mjs packages/kvd/dist/health.js
COPY data/scripts data/scripts

FROM node:26-bookworm-slim
WORKDIR /app
# With this address, kvd starts only with TLS (KVD_TLS_CERT, KVD_TLS_KEY, KVD_TLS_CA) or with KVD_INSECURE=true.
ENV NODE_ENV=production PATH=/app/bin:$PATH KVD_DATA=/data KVD_LISTEN=0.0.0.0:15000
# Or the C library keeps several times the memory that large values need.
ENV MALLOC_ARENA_MAX=2 MALLOC_MMAP_THRESHOLD_=131072
RUN mkdir /data && chown node:node /data
COPY --from=build /app ./
USER node
VOLUME /data
EXPOSE 15000
# Is it alive? (/livez) One that lacks a quorum must not be replaced. A start reads all tables first, which takes its time.
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m --retries=3 \
  CMD ["node", "/app/packages/kvd/dist/health.js"]
ENTRYPOINT ["/app/bin/kvd"]
