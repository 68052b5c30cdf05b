"""Create Sendoff's tables."""

from pathlib import Path

from django.db import migrations

SQL = Path(__file__).with_suffix(".sql").read_text()


class Migration(migrations.Migration):
    operations = (migrations.RunSQL([s for s in SQL.split("-- end of statement") if s.strip()]),)
