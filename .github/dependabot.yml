# test/structure/workflows.test.ts checks that this file covers every package.json and Compose file.
# The cooldown gives a registry time to withdraw a malicious version. Security updates don't wait for it.
version: 2
updates:
  # The two packages must depend on the same versions, so they are updated together.
  - package-ecosystem: npm
    directories: [/, /packages/client]
    schedule: { interval: weekly }
    cooldown: { default-days: 7 }
    commit-message: { prefix: deps }
    versioning-strategy: increase
    groups:
      packages:
        update-types: [minor, patch]
        # An error message and the installation guide name this package's version, so its update needs more edits.
        exclude-patterns: ['@aws-sdk/client-s3']
    ignore:
      # The types are those of the required version of Node.js.
      - dependency-name: '@types/node'
        update-types: ['version-update:semver-major']

  # An update of the libraries also has to change their table in docs/guides/redis.md.
  - package-ecosystem: npm
    directories: [/test/libraries]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    commit-message: { prefix: test }
    versioning-strategy: increase
    groups:
      libraries: { update-types: [minor, patch] }

  - package-ecosystem: npm
    directories: [/scripts/docs/site, /scripts/docs/sdk-api]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    commit-message: { prefix: docs }
    versioning-strategy: increase
    groups:
      generators: { update-types: [minor, patch] }

  - package-ecosystem: github-actions
    directories: [/]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    commit-message: { prefix: ci }
    groups:
      actions: { patterns: ['*'] }

  # The tag names only the major version of Node.js. Accept a new one if it is an LTS line, and update the workflows with it.
  - package-ecosystem: docker
    directories: [/]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    commit-message: { prefix: deploy }

  - package-ecosystem: docker-compose
    directories: [/, /deploy/proxy, /deploy/tracing]
    schedule: { interval: monthly }
    cooldown: { default-days: 7 }
    commit-message: { prefix: deploy }
    groups:
      images: { patterns: ['*'] }
