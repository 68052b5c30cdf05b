"""Empty migrations, so that `migrate --check` and `--plan` notice a new schema. The signal in apps.py does the work.

Each change of the schema needs one more, named after the new versions.
"""
