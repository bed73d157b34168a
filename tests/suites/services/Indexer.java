// Indexer DIR: takes the lock of a Lucene index, and prints its size at the start and after each commit.

import java.nio.file.Path;
import org.apache.lucene.document.Document;
import org.apache.lucene.document.Field;
import org.apache.lucene.document.TextField;
import org.apache.lucene.index.ConcurrentMergeScheduler;
import org.apache.lucene.index.IndexWriter;
import org.apache.lucene.index.IndexWriterConfig;
import org.apache.lucene.store.FSDirectory;
import org.apache.lucene.store.LockObtainFailedException;

public class Indexer {
  static IndexWriter open(Path place) throws Exception {
    while (true) {
      try {
        // Or it would look for spinning disks among all mounts, also the frozen one.
        ConcurrentMergeScheduler merges = new ConcurrentMergeScheduler();
        merges.setDefaultMaxMergesAndThreads(false);
        return new IndexWriter(FSDirectory.open(place), new IndexWriterConfig().setMergeScheduler(merges));
      } catch (LockObtainFailedException held) {
        Thread.sleep(200);
      }
    }
  }

  public static void main(String[] args) throws Exception {
    try (IndexWriter writer = open(Path.of(args[0]))) {
      while (true) {
        System.out.println(writer.getDocStats().numDocs);
        Thread.sleep(100);
        for (int number = 0; number < 20; number++) {
          Document document = new Document();
          document.add(new TextField("text", "word " + System.nanoTime(), Field.Store.YES));
          writer.addDocument(document);
        }
        writer.commit();
      }
    }
  }
}
