package harness

import (
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestWriteDoesNotChangeAFileThatIsBeingRead(t *testing.T) {
	file := filepath.Join(t.TempDir(), "bsmtpd.yaml")
	if err := os.WriteFile(file, []byte("old"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	reader, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()

	if err := (Settings{}).Write(file); err != nil {
		t.Fatal(err)
	}
	if got, err := io.ReadAll(reader); string(got) != "old" {
		t.Errorf("the open file has %q (%v), want its old content", got, err)
	}
	if got, err := os.ReadFile(file); string(got) != "{}\n" {
		t.Fatalf("the new file has %q (%v)", got, err)
	}
	if info, err := os.Stat(file); err != nil || info.Mode().Perm() != 0o644 {
		t.Errorf("the new file is %v (%v), want mode 0644", info, err)
	}
}
