package webmail

import (
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
)

// recordedFile is a file that records when it is closed.
type recordedFile struct {
	io.ReaderAt
	onClose func()
}

func (f recordedFile) Close() error { f.onClose(); return nil }

func TestUploadsAreEvictedFairlyAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &uploadStore{perAccount: uploadUsage{3, 100}, perNode: uploadUsage{10, 150}}
		var closed []string
		add := func(login mail.Login, id string, size int64, lifetime time.Duration) {
			s.release(s.add(&upload{login: login, id: id, size: size, file: recordedFile{onClose: func() { closed = append(closed, id) }}}, lifetime))
			time.Sleep(time.Second)
		}
		wantClosed := func(why string, ids ...string) {
			t.Helper()
			if synctest.Wait(); !slices.Equal(closed, ids) {
				t.Fatalf("%s: closed %v, want %v", why, closed, ids)
			}
			closed = nil
		}
		add("bakker", "b1", 10, time.Hour)
		add("jansen", "j1", 40, time.Hour)
		add("jansen", "j2", 40, time.Minute)
		add("jansen", "j3", 50, time.Hour)
		wantClosed("account limit", "j2")
		add("bakker", "b2", 60, time.Hour)
		wantClosed("node limit", "j1")
		if s.acquire("bakker", "", "j3") != nil {
			t.Fatal("an account can use another account's upload")
		}
		inUse := s.acquire("jansen", "", "j3")
		time.Sleep(2 * time.Hour)
		wantClosed("expiry", "b1", "b2")
		s.release(inUse)
		wantClosed("release", "j3")
	})
}
