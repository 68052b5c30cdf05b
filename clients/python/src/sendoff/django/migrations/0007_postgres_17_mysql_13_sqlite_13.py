from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("sendoff", "0006_postgres_16_mysql_12_sqlite_12"),)
