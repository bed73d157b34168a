// MinIO's SDK for JavaScript, beside a mount: minio_sdk.js PORT LARGE_FILE MOUNT_POINT.
const assert = require("node:assert/strict");
const fs = require("node:fs");
const { buffer } = require("node:stream/consumers");
const Minio = require("minio");

const BUCKET = "javascript";

async function main(port, largeFile, mount) {
  const client = new Minio.Client({
    endPoint: "127.0.0.1",
    port: Number(port),
    useSSL: false,
    accessKey: process.env.AWS_ACCESS_KEY_ID,
    secretKey: process.env.AWS_SECRET_ACCESS_KEY,
    partSize: 5 << 20,
  });
  await client.makeBucket(BUCKET);
  assert((await client.listBuckets()).some((bucket) => bucket.name === BUCKET));

  const large = fs.readFileSync(largeFile);
  const { etag } = await client.fPutObject(BUCKET, "a b/film", largeFile, { Expires: "0" });
  assert.match(etag, /-\d+$/);
  assert.equal((await client.statObject(BUCKET, "a b/film")).etag, etag);
  assert(large.equals(fs.readFileSync(`${mount}/${BUCKET}/a b/film`)));
  await client.copyObject(BUCKET, "copy", `/${BUCKET}/a b/film`);
  assert(large.equals(await buffer(await client.getObject(BUCKET, "copy"))));

  await client.setObjectTagging(BUCKET, "copy", { colour: "red" });
  assert.deepEqual(await client.getObjectTagging(BUCKET, "copy"), [{ Key: "colour", Value: "red" }]);
  await client.removeObjectTagging(BUCKET, "copy");
  await assert.rejects(client.getObject(BUCKET, "absent"), { code: "NoSuchKey", message: /does not exist/ });

  await client.initiateNewMultipartUpload(BUCKET, "begun", {});
  const uploads = await client.listIncompleteUploads(BUCKET, "", true).toArray();
  assert.deepEqual(uploads.map((upload) => upload.key), ["begun"]);
  await client.removeIncompleteUpload(BUCKET, "begun");

  const keys = (await client.listObjectsV2(BUCKET, "", true).toArray()).map((object) => object.name);
  assert.deepEqual(keys, ["a b/film", "copy"]);
  await client.removeObjects(BUCKET, keys);
  await client.removeBucket(BUCKET);
  assert(!fs.existsSync(`${mount}/${BUCKET}`));
}

// An open connection of the SDK would keep Node running for two minutes.
main(...process.argv.slice(2)).then(() => process.exit(0));
