from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("sendoff", "0005_postgres_15_mysql_11_sqlite_11"),)
