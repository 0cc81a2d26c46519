//! Commands need no more permissions than their work does, in particular no `agent:read`.

use crate::support::cluster::lictor;
use crate::support::production::Secure;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_work_with_the_token_of_their_task() {
    let secure = Secure::new(1).await;
    let client = secure.client(4, "app").await;
    let run = |token: &str, command: &str, arguments: &str| {
        let line = format!("{command} -token={token} {arguments}");
        lictor(Some(&client), &line.split_whitespace().collect::<Vec<_>>())
    };
    let check = |token: &str, command: &str, arguments: &str, expected: &str| {
        let (code, out, error) = run(token, command, arguments);
        assert!(code == 0 && out.contains(expected), "{command} {arguments}: {out}{error}");
    };
    let shop = secure.service_token("shop").await;
    check(&shop, "services register", "-name=shop -port=80", "Registered");
    check(&shop, "maint", "-enable -service=shop -reason=deploy", "is now enabled");
    check(&shop, "maint", "-enable -service=shop -reason=other", "enabled already for \"shop\": deploy");
    check(&secure.root, "maint", "-enable -reason=disk", "is now enabled");
    check(&secure.root, "maint", "", "Name:   app\n");
    let (_, listed, warning) = run(&shop, "maint", "");
    assert_eq!(listed, "Service:\n  ID:     shop\n  Reason: deploy\n\n");
    assert!(warning.contains("that the token may read"), "{warning}");
    check(&secure.root, "maint", "-disable", "is now disabled");
    check(&shop, "maint", "-disable -service=shop", "is now disabled");
    check(&shop, "drain", "-service=shop", "shop");
    check(&shop, "drain", "-service=shop -undo", "shop");
    check(&shop, "services deregister", "-id=shop", "Deregistered");

    let job = secure.token("job", r#"key_prefix "job/" { policy = "write" } session "app" { policy = "write" }"#).await;
    check(&job, "lock", "job echo held", "held");
    check(&job, "kv put", "job/x 1", "Success");
    check(&job, "watch", "-type=key -key=job/x", "job/x");
    for (command, arguments) in [("lock", "job true"), ("watch", "-type=key -key=job/x")] {
        let (code, _, error) = run(&shop, command, arguments);
        assert!(code == 1 && error.contains("403"), "{command}: {error}");
    }
}
