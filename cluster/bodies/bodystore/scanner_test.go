package bodystore

import (
	"testing"

	"bsmtpd/spool/body"

	"github.com/hashicorp/raft"
)

// countingLog counts the reads of a fakeLog.
type countingLog struct {
	fakeLog
	reads int
}

func (c *countingLog) GetLog(index uint64, entry *raft.Log) error {
	c.reads++
	return c.fakeLog.GetLog(index, entry)
}

func TestScannerReadsAnEntryOnceAndDoesNotKeepAFailure(t *testing.T) {
	log := &countingLog{fakeLog: fakeLog{1: []byte("onetwo")}}
	s := NewScanner(log, nil, nil)
	want := func(index uint64, offset uint32, chunk string, reads int) {
		t.Helper()
		if got, err := s.Chunk(body.NewLogPos(index, offset, []byte(chunk))); err != nil || string(got) != chunk || log.reads != reads {
			t.Errorf("got %q, %v after %d reads; want %q after %d", got, err, log.reads, chunk, reads)
		}
	}
	want(1, 0, "one", 1)
	want(1, 3, "two", 1)
	if got, err := s.Chunk(body.NewLogPos(2, 0, []byte("one"))); err == nil {
		t.Errorf("an unreadable entry yields %q", got)
	}
	want(1, 3, "two", 3)
}
