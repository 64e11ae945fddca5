# Build and final stage are the same base image, so that what was built for one libc and node runs on it.
FROM node:26-bookworm-slim AS build
WORKDIR /app
ENV CI=true
# Dependencies first: this layer is built again only when the lock file changes.
COPY pnpm-lock.yaml pnpm-workspace.yaml ./
RUN npx --yes pnpm@12 fetch
COPY . .
# For `kvd --version`: --build-arg KVD_COMMIT=$(git rev-parse --short HEAD)
ARG KVD_COMMIT
# The folder says to scripts/prepare.mjs that no package has to be made.
RUN mkdir .setup && npx --yes pnpm@12 install --offline --frozen-lockfile && npm run build
# Only what runs: production dependencies installed anew, no sources, tests, maps or other platforms' binaries.
RUN rm -r node_modules packages/*/node_modules \
 && npx --yes pnpm@12 install --offline --frozen-lockfile --prod \
 && find packages -type d \( -name src -o -name test \) -prune -exec rm -r {} + \
 && find packages -type f \( -name '*.map' -o -name '*.d.ts' -o -name '*.tsbuildinfo' -o -name 'tsconfig.json' \) -delete \
 && find node_modules -path '*/prebuilds/*' -type d -not -name "linux-$(node -p process.arch)*" -prune -exec rm -r {} +

FROM node:26-bookworm-slim
WORKDIR /app
ENV NODE_ENV=production PATH=/app/bin:$PATH KVD_DATA=/data KVD_LISTEN=0.0.0.0:15000
# Or the C library keeps several times the memory that large values need.
ENV MALLOC_ARENA_MAX=2 MALLOC_MMAP_THRESHOLD_=131072
RUN mkdir /data && chown node:node /data
COPY --from=build /app/package.json ./
COPY --from=build /app/bin ./bin
COPY --from=build /app/node_modules ./node_modules
COPY --from=build /app/packages ./packages
COPY --from=build /app/data ./data
USER node
VOLUME /data
EXPOSE 15000
# Is it alive? (/livez) One that lacks a quorum must not be replaced. A start reads all tables first, which takes its time.
HEALTHCHECK --interval=10s --timeout=5s --start-period=5m --retries=3 \
  CMD ["node", "/app/packages/kvd/dist/health.js"]
ENTRYPOINT ["/app/bin/kvd"]
