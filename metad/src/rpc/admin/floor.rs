//! Refuses the calls of administrators whose programs are older than the release before. These calls have no `Hello`,
//! so the level comes from the `user-agent`.

use holdfast_proto::version::{FLOOR, level_of_agent, refusal_of_old_client, release_of};
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

type Check = fn(Request<()>) -> Result<Request<()>, Status>;

pub(crate) fn above_floor<S>(service: S) -> InterceptedService<S, Check> {
    InterceptedService::new(service, check)
}

fn check(request: Request<()>) -> Result<Request<()>, Status> {
    let agent = request.metadata().get("user-agent").and_then(|agent| agent.to_str().ok());
    let level = level_of_agent(agent.unwrap_or_default());
    if level < FLOOR {
        // No release retries a call after this code.
        return Err(Status::permission_denied(refusal_of_old_client(&release_of(level))));
    }
    Ok(request)
}
