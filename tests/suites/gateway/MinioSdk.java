// MinIO's SDK for Java, beside a mount: java -enableassertions MinioSdk.java ENDPOINT LARGE_FILE MOUNT_POINT.
import io.minio.*;
import io.minio.errors.ErrorResponseException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;

public class MinioSdk {
    static final String BUCKET = "java";
    static final String KEY = "a b/film";

    public static void main(String[] args) throws Exception {
        var access = System.getenv("AWS_ACCESS_KEY_ID");
        var secret = System.getenv("AWS_SECRET_ACCESS_KEY");
        try (var client = MinioClient.builder().endpoint(args[0]).credentials(access, secret).build();
                var async = MinioAsyncClient.builder().endpoint(args[0]).credentials(access, secret).build()) {
            client.makeBucket(MakeBucketArgs.builder().bucket(BUCKET).build());
            assert client.listBuckets().stream().anyMatch(bucket -> bucket.name().equals(BUCKET));
            useObject(client, args[1], Path.of(args[2], BUCKET, KEY));
            listUploads(async);
            client.removeBucket(RemoveBucketArgs.builder().bucket(BUCKET).build());
        }
    }

    static void useObject(MinioClient client, String file, Path onMount) throws Exception {
        var put = client.uploadObject(UploadObjectArgs.builder().bucket(BUCKET).object(KEY).filename(file).build());
        var found = client.statObject(StatObjectArgs.builder().bucket(BUCKET).object(KEY).build());
        assert put.etag().contains("-") && put.etag().contains(found.etag());
        assert Files.mismatch(Path.of(file), onMount) == -1;

        for (var listing : List.of(
                ListObjectsArgs.builder().fetchOwner(true),
                ListObjectsArgs.builder().useApiVersion1(true),
                ListObjectsArgs.builder().includeVersions(true))) {
            var item = client.listObjects(listing.bucket(BUCKET).recursive(true).build()).iterator().next().get();
            assert item.objectName().equals(KEY) && item.owner() != null;
        }

        var tags = Map.of("colour", "red");
        client.setObjectTags(SetObjectTagsArgs.builder().bucket(BUCKET).object(KEY).tags(tags).build());
        assert client.getObjectTags(GetObjectTagsArgs.builder().bucket(BUCKET).object(KEY).build()).get().equals(tags);

        client.removeObject(RemoveObjectArgs.builder().bucket(BUCKET).object(KEY).build());
        try {
            client.getObject(GetObjectArgs.builder().bucket(BUCKET).object(KEY).build());
            assert false : "the object is still there";
        } catch (ErrorResponseException error) {
            assert error.getMessage().contains("does not exist");
        }
    }

    static void listUploads(MinioAsyncClient client) throws Exception {
        var id = client.createMultipartUploadAsync(BUCKET, null, KEY, null, null).get().result().uploadId();
        client.uploadPartAsync(BUCKET, null, KEY, new byte[4], 4, id, 1, null, null).get();
        var uploads = client.listMultipartUploadsAsync(BUCKET, null, null, null, null, null, null, null, null, null);
        assert uploads.get().result().uploads().get(0).uploadId().equals(id);
        var parts = client.listPartsAsync(BUCKET, null, KEY, null, null, id, null, null);
        assert parts.get().result().partList().get(0).partSize() == 4;
        client.abortMultipartUploadAsync(BUCKET, null, KEY, id, null, null).get();
    }
}
