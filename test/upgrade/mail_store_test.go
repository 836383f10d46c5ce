package upgrade

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

// mailStore sends jansen mail that stays in the queue or the mailbox, and checks that a node has all of it.
type mailStore struct {
	t    *testing.T
	rng  *rand.ChaCha8
	sent map[[sha256.Size]byte]bool // hashes of the bodies
}

func newMailStore(t *testing.T) *mailStore {
	return &mailStore{t, rand.NewChaCha8([32]byte{}), map[[sha256.Size]byte]bool{}}
}

// add sends messages from a few bytes to several chunks.
func (m *mailStore) add(s *server) {
	m.t.Helper()
	m.send(s, 1, 40, 1000, 5000, 1000, 40)
}

// send sends one message of random data for each number of lines.
func (m *mailStore) send(s *server, lineCounts ...int) {
	m.t.Helper()
	for i, lines := range lineCounts {
		var body strings.Builder
		for range lines {
			var raw [57]byte
			m.rng.Read(raw[:])
			body.WriteString(base64.StdEncoding.EncodeToString(raw[:]) + "\r\n")
		}
		to := []string{"info@jansen.example", "jansen@provider.example"}[i%2]
		s.mustAccept(to, "From: a@sender.example\r\n\r\n"+body.String())
		m.sent[sha256.Sum256([]byte(body.String()))] = true
	}
}

// truncateLogs calls send until the nodes have dropped all log entries that they have now. The last 64 entries are
// never dropped.
func truncateLogs(t *testing.T, send func(), nodes ...*server) {
	t.Helper()
	newest := map[*server]uint64{}
	for _, s := range nodes {
		_, newest[s] = s.logSegments()
	}
	harness.Retry(t, "the logs are truncated", func() error {
		send()
		var errs []error
		for _, s := range nodes {
			errs = append(errs, s.API.Snapshot(t.Context()))
			if oldest, _ := s.logSegments(); oldest <= newest[s] {
				errs = append(errs, fmt.Errorf("the log of %s begins at entry %d", s.Name(), oldest))
			}
		}
		return errors.Join(errs...)
	})
}

// logSegments returns the first index of the node's oldest and newest Raft log segment.
func (s *server) logSegments() (oldest, newest uint64) {
	s.T.Helper()
	names, err := filepath.Glob(filepath.Join(s.Data, "log", "*.wal"))
	if err != nil || len(names) == 0 {
		s.T.Fatalf("%s has no log segments: %v", s.Name(), err)
	}
	index := func(name string) uint64 {
		digits, _, _ := strings.Cut(filepath.Base(name), "-")
		n, _ := strconv.ParseUint(digits, 10, 64)
		return n
	}
	return index(names[0]), index(names[len(names)-1])
}

// check fails the test unless s has exactly the messages that were sent.
func (m *mailStore) check(s *server) {
	m.t.Helper()
	missing := maps.Clone(m.sent)
	for row, err := range s.API.Messages(m.t.Context(), wire.Filter{Account: "jansen"}, client.Page{}) {
		var data bytes.Buffer
		if err == nil {
			err = s.API.Body(m.t.Context(), &data, row.QueueID, false)
		}
		if err != nil {
			m.t.Fatalf("%s: %v", s.Name(), err)
		}
		_, body, _ := bytes.Cut(data.Bytes(), []byte("\r\n\r\n"))
		sum := sha256.Sum256(body)
		if !missing[sum] {
			m.t.Errorf("message %s on %s is a duplicate, or differs from what was sent", row.QueueID, s.Name())
		}
		delete(missing, sum)
	}
	if len(missing) > 0 {
		m.t.Fatalf("%s lacks %d of %d messages", s.Name(), len(missing), len(m.sent))
	}
}
