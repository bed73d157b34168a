//! Compiles the .proto files with protox, so that no protoc is needed on the machine.
use std::error::Error;

const FILES: &[&str] = &[
    "types.proto",
    "trash.proto",
    "namespace.proto",
    "inode.proto",
    "file.proto",
    "xattr.proto",
    "lock.proto",
    "who.proto",
    "usage.proto",
    "quota.proto",
    "member.proto",
    "access.proto",
    "trust.proto",
    "token.proto",
    "session.proto",
    "dump.proto",
    "group.proto",
    "checks.proto",
    "loss.proto",
    "volume.proto",
    "history.proto",
    "owner.proto",
    "clone.proto",
    "import.proto",
    "totals.proto",
    "changes.proto",
    "digest.proto",
    "undo.proto",
    "prefetch.proto",
    "listing.proto",
    "control.proto",
    "meta.proto",
    "raft.proto",
    "admin.proto",
    "top.proto",
    "upkeep.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    for file in FILES {
        println!("cargo:rerun-if-changed={file}");
    }
    let descriptors = protox::compile(FILES, ["."])?;
    // src/redact.rs writes Debug of these, so that no log ever shows a secret.
    tonic_prost_build::configure()
        .codec_path("crate::grpc_codec::GrpcCodec")
        .bytes(".")
        .btree_map(".")
        .skip_debug(["holdfast.v1.Storage", "holdfast.v1.TokenFile"])
        // All operations share one enum, which is as large as the largest.
        .boxed("holdfast.v1.RenameOp.condition")
        .boxed("holdfast.v1.RestoreVolumeOp.settings")
        .boxed("holdfast.v1.RestoreVolumeOp.access")
        .boxed("holdfast.v1.VolumeSettings.role_keys")
        .boxed("holdfast.v1.ConfigVolumeOp.role_keys")
        .boxed("holdfast.v1.VolumeSettings.derived_key")
        .boxed("holdfast.v1.VolumeSettings.restored")
        .boxed("holdfast.v1.ConfigVolumeOp.derived_key")
        .boxed("holdfast.v1.NoteBackupOp.recovery")
        .boxed("holdfast.v1.SetReplicaOp.replica")
        .boxed("holdfast.v1.NoteReplicaOp.progress")
        .boxed("holdfast.v1.VolumeStatusReply.token")
        .boxed("holdfast.v1.ConfigVolumeOp.snapshot_schedule")
        .boxed("holdfast.v1.NoteCheckOp.usage")
        .boxed("holdfast.v1.NoteCheckOp.schedule")
        .boxed("holdfast.v1.UpkeepState.usage")
        .boxed("holdfast.v1.Hello.file_use")
        // Most records of walks have none.
        .boxed("holdfast.v1.WalkRecord.removal")
        .boxed("holdfast.v1.WalkRecord.skipped")
        // Few pieces have one.
        .boxed("holdfast.v1.Piece.origin")
        .compile_fds(descriptors)?;
    Ok(())
}
