apiVersion: v2
name: sendoff
description: Relays messages from a transactional outbox in PostgreSQL or MySQL
# The release workflow replaces this with Sendoff's version, and sets appVersion.
version: 0.0.0
kubeVersion: ">=1.27.0-0"
