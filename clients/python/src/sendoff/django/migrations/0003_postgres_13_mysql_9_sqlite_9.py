from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("sendoff", "0002_postgres_12_mysql_8_sqlite_8"),)
