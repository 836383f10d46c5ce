package raftlog

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"bsmtpd/cluster/atrest"
	"bsmtpd/internal/kv"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// flip changes one bit of a file that the log has open.
func (s *written) flip(name string, at int, bit byte) {
	f, err := s.fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		s.t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteAt([]byte{s.read(name)[at] ^ bit}, int64(at)); err != nil {
		s.t.Fatal(err)
	}
}

func eachEncryption(t *testing.T, test func(*written, *rand.Rand)) {
	for name, keys := range map[string]*atrest.Keys{"plain": nil, "encrypted": someKeys(1)} {
		t.Run(name, func(t *testing.T) { test(newWrittenWith(t, keys, 32<<10), rand.New(rand.NewPCG(1, 2))) })
	}
}

// A false report would stop a healthy node for a repair.
func TestVerifyAcceptsAnIntactLog(t *testing.T) {
	eachEncryption(t, func(s *written, rng *rand.Rand) {
		first := uint64(1)
		for step := range 200 {
			var err error
			switch n := 1 + rng.Uint64N(12); {
			case s.synced < first+n || rng.IntN(4) > 0:
				s.add(int(n))
			case rng.IntN(3) == 0:
				s = s.crash()
				s.open()
			case rng.IntN(2) == 0:
				err = s.w.CutFront(first + n - 1)
				first += n
			default:
				err = s.w.DeleteRange(s.synced-n+1, s.synced)
				s.synced -= n
			}
			if err != nil {
				s.t.Fatal(err)
			}
			s.w.recent.forget()
			if bad, err := s.w.Verify(first+rng.Uint64N(s.synced-first+1), s.synced); err != nil {
				s.t.Fatalf("step %d, entry %d of %d to %d: %v", step, bad, first, s.synced, err)
			}
		}
	})
}

func TestVerifyFindsEveryChangedEntry(t *testing.T) {
	eachEncryption(t, func(s *written, rng *rand.Rand) {
		s.fill(rng)
		s = s.crash()
		s.open()
		files, changed := s.segments(), 0
		for range 100 {
			name := files[rng.IntN(len(files)-1)] // the last one may be empty
			at, bit := rng.IntN(len(bytes.TrimRight(s.read(name), "\x00"))), byte(1)<<rng.IntN(8)
			s.flip(name, at, bit)
			for i := uint64(1); i <= s.synced; i++ {
				var l raft.Log
				if s.w.GetLog(i, &l) == nil && l.Index == i && l.Term == 2 && bytes.Equal(l.Data, content(i)) {
					continue
				}
				changed++
				if bad, err := s.w.Verify(i, i); bad != i || !kv.IsDamage(err) {
					s.t.Fatalf("byte %d of %s has changed entry %d; Verify returns %d, %v", at, name, i, bad, err)
				}
			}
			s.flip(name, at, bit)
		}
		if changed == 0 {
			s.t.Error("no entry was changed")
		}
	})
}
