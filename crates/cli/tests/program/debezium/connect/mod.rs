//! Sendoff beside real Debezium. One test, so that everything shares one Kafka Connect JVM.

mod change_over;
mod comparison;
mod servers;

#[test]
fn records_equal_debeziums_and_a_live_change_over_loses_none() {
    let servers = servers::Servers::start();
    change_over::there_and_back(&servers);
    comparison::compare_all(&servers);
}
