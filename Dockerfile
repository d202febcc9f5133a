# An image that runs `quorate`, by default as a server. It writes only to /data, so the root file system can be read-only.
FROM node:26-trixie-slim AS build
WORKDIR /quorate
COPY package.json package-lock.json ./
RUN npm ci
COPY tsconfig.json tsconfig.build.json ./
COPY scripts/build.mjs scripts/
COPY scripts/packages scripts/packages
COPY scripts/dependencies scripts/dependencies
COPY src src
COPY console console
COPY chaos chaos
RUN node scripts/build.mjs && npx tsx scripts/dependencies/write-sbom.ts
# Keep only the packages that aren't bundled. peerDependenciesMeta marks the S3 package as optional, so delete it to
# keep that package from being pruned.
RUN npm pkg delete devDependencies peerDependenciesMeta && npm prune

FROM node:26-trixie-slim
# `container` makes a server warn if it listens only on the container's loopback address.
ENV NODE_ENV=production QUORATE_DATA=/data container=oci
WORKDIR /quorate
COPY --from=build /quorate/package.json ./
COPY --from=build /quorate/node_modules node_modules
COPY --from=build /quorate/dist/bin dist/bin
COPY --from=build /quorate/dist/chaos dist/chaos
COPY --from=build /quorate/dist/console dist/console
COPY --from=build /quorate/dist/reflection dist/reflection
COPY --from=build /quorate/dist/sbom.cdx.json dist/
COPY proto proto
# The licenses of the other packages are in dist/*/LICENSES and node_modules.
COPY LICENSE ./
RUN install -d -o node -g node /data /token && ln -s /quorate/dist/bin/quorate.js /usr/local/bin/quorate
# This is the user `node`. Kubernetes needs a number to verify that the user isn't root.
USER 1000:1000
VOLUME /data
EXPOSE 7600 7650 7379 7479 7529 7700
STOPSIGNAL SIGTERM
# This checks liveness, not readiness, so a node that is waiting for its cluster is healthy.
# A node with TLS also accepts this check in plaintext.
# The check counts toward the container's memory limit, so it runs in the shell instead of starting Node.js.
# It can't see flags or a settings file, so another port must be set with QUORATE_HTTP.
HEALTHCHECK --interval=5s --timeout=3s --start-period=30s --retries=6 \
  CMD ["bash", "-c", "port=${QUORATE_HTTP:-7700}; exec 3<>/dev/tcp/127.0.0.1/${port##*:} && printf 'GET /healthz HTTP/1.0\\r\\nHost: 127.0.0.1\\r\\n\\r\\n' >&3 && read -t 3 -r _ status _ <&3 && [[ $status = 200 ]]"]
ENTRYPOINT ["node", "dist/bin/quorate.js"]
CMD ["server"]
