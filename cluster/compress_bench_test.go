package cluster

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// BenchmarkCompression measures how well each algorithm compresses the records, the bodies and a backup of a node.
// The node stores the messages in the directory $MAIL_FOLDER, one per file.
func BenchmarkCompression(b *testing.B) {
	backup := backupOfFolder(b, os.Getenv("MAIL_FOLDER"))
	parts := map[bool][][2][]byte{}
	in, err := dump.Open(bytes.NewReader(backup))
	if err == nil {
		err = in.Each(func(k, v []byte) error {
			isBody := len(v) >= 1<<10 // the size at which kv stores a value separately
			parts[isBody] = append(parts[isBody], [2][]byte{bytes.Clone(k), bytes.Clone(v)})
			return nil
		})
	}
	if err != nil {
		b.Fatal(err)
	}
	for _, isBody := range []bool{false, true} {
		plain := tableSize(b, parts[isBody], sstable.NoCompression)
		for _, profile := range []*sstable.CompressionProfile{sstable.NoCompression, sstable.SnappyCompression, sstable.MinLZCompression, sstable.ZstdCompression} {
			b.Run(map[bool]string{false: "rows/", true: "texts/"}[isBody]+profile.Name, func(b *testing.B) {
				measureCompression(b, plain, func() int { return tableSize(b, parts[isBody], profile) })
			})
		}
	}
	b.Run("backup", func(b *testing.B) {
		measureCompression(b, len(backup), func() int {
			var out bytes.Buffer
			w, _ := atrest.New(host.System().Rand("")).Seal(&out, testKeyring(1).Keys[0])
			w.Write(backup)
			w.Close()
			return out.Len()
		})
	})
}

// measureCompression reports the compression ratio and the CPU time, which other load on the machine barely
// affects.
func measureCompression(b *testing.B, plain int, pack func() int) {
	packed, start := 0, host.CPUTime()
	for b.Loop() {
		packed = pack()
	}
	b.ReportMetric(float64(plain)/1e6, "MB")
	b.ReportMetric(100*float64(packed)/float64(plain), "%left")
	b.ReportMetric((host.CPUTime()-start).Seconds()*1e9/float64(plain*b.N), "cpu-ms/MB")
}

func tableSize(b *testing.B, records [][2][]byte, profile *sstable.CompressionProfile) int {
	disk := vfs.NewMem()
	f, _ := disk.Create("table", vfs.WriteCategoryUnspecified)
	w := sstable.NewWriter(objstorageprovider.NewFileWritable(f), sstable.WriterOptions{TableFormat: sstable.TableFormatPebblev7, Compression: profile})
	for _, r := range records {
		w.Set(r[0], r[1])
	}
	if err := w.Close(); err != nil {
		b.Fatal(err)
	}
	info, _ := disk.Stat("table")
	return int(info.Size())
}

func backupOfFolder(b *testing.B, dir string) []byte {
	if dir == "" {
		b.Skip("MAIL_FOLDER is not set")
	}
	n := openOnDisk(b)
	_, err := command.Propose(b.Context(), n, directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen", Quota: 1 << 50}}}})
	if err == nil {
		err = filepath.WalkDir(dir, func(name string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			text, err := os.ReadFile(name)
			if err == nil {
				_, err = n.Enqueue(b.Context(), spool.Enqueue{Envelope: mail.Envelope{From: mail.Address(d.Name() + "@example.net")}, Size: int64(len(text)),
					Targets: []spool.Target{{Queue: "account/jansen", To: []mail.Recipient{{Address: "info@jansen.example"}}}}}, bytes.NewReader(text))
			}
			return err
		})
	}
	var backup bytes.Buffer
	if err == nil {
		_, err = n.Backup(b.Context(), &backup)
	}
	if err != nil {
		b.Fatal(err)
	}
	return backup.Bytes()
}
