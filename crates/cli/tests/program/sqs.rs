//! The relay with an SQS queue as its target.

use sendoff_amazon::{Amazon, AmazonOptions, Credentials};
use sendoff_conformance::servers;

use crate::program::folder::Folder;

#[tokio::test]
async fn messages_leave_for_a_queue_that_the_doctor_has_found() {
    let endpoint = servers::amazon().unwrap();
    let amazon = Amazon::connect(AmazonOptions {
        region: Some("eu-central-1".to_owned()),
        endpoint: Some(endpoint.clone()),
        credentials: Some(Credentials::new("test", "hush", None, None, "test")),
        ..AmazonOptions::default()
    });
    let client = aws_sdk_sqs::Client::new(amazon.await.unwrap().config());
    let name = format!("cli-{:016x}", fastrand::u64(..));
    let folder = Folder::with_store();
    for id in ["1", "2", "3"] {
        folder.run(&["send", "--topic", "orders.placed", "--source", "shop", "--id", id, "x"]).ok();
    }
    let variables = [
        ("AWS_ENDPOINT_URL", endpoint.as_str()),
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "hush"),
    ];
    let to = format!("sqs://eu-central-1/{name}");
    let examine = || folder.run_with(&["doctor", "--to", &to], &variables).out;
    assert!(examine().contains("create the queue"), "{}", examine());
    let made = client.create_queue().queue_name(&name).send().await.unwrap();
    assert!(examine().contains(&format!("{to} exists")), "{}", examine());

    let output = folder.run_with(&["relay", "--once", "--to", &to], &variables).ok();
    assert!(output.out.contains("3 published") && !output.err.contains("hush"), "{output:?}");
    let received = client.receive_message().queue_url(made.queue_url().unwrap());
    let received = received.max_number_of_messages(10).message_attribute_names("All");
    let messages = received.send().await.unwrap().messages.unwrap();
    let id = |message: &aws_sdk_sqs::types::Message| {
        message.message_attributes().unwrap()["sendoff-id"].string_value().unwrap().to_owned()
    };
    let mut ids: Vec<String> = messages.iter().map(id).collect();
    ids.sort();
    assert_eq!(ids, ["1", "2", "3"]);
}
