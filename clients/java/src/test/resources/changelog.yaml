databaseChangeLog:
  - changeSet:
      id: sendoff-1
      author: shop
      changes:
        - sqlFile:
            path: sendoff.sql
            relativeToChangelogFile: true
            endDelimiter: "\n-- end of statement"
            stripComments: false
