package raftlog

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
)

// The cache holds the newest consecutive entries, within its limits.
func TestTheNewestEntriesAreKept(t *testing.T) {
	var r entryCache
	next := uint64(1)
	write := func(n, size int) {
		var logs []*raft.Log
		for range n {
			l := &raft.Log{Index: next, Term: 3, Data: make([]byte, size)}
			copy(l.Data, fmt.Sprint(next))
			logs = append(logs, l)
			next++
		}
		r.add(logs)
	}
	wantRange := func(first, last uint64) {
		t.Helper()
		var l raft.Log
		for i := first; i <= last; i++ {
			if !r.get(i, &l) || l.Index != i || string(l.Data[:len(fmt.Sprint(i))]) != fmt.Sprint(i) {
				t.Fatalf("entry %d of %d to %d: %v", i, first, last, l.Index)
			}
		}
		if r.get(first-1, &l) || r.get(last+1, &l) {
			t.Fatal("more is kept than", first, "to", last)
		}
	}
	var l raft.Log
	if r.get(0, &l) || r.get(1, &l) {
		t.Fatal("something was kept of nothing")
	}
	write(10, 100)
	wantRange(1, 10)
	write(2000, 100)
	wantRange(next-maxCacheEntries, next-1)
	write(64, 1<<20)
	wantRange(next-4, next-1)
	if r.bytes > maxCacheBytes {
		t.Fatal(r.bytes)
	}
	write(1, 2*maxCacheBytes)
	wantRange(next-1, next-1)
	write(1, 10)
	wantRange(next-1, next-1)
	next -= 1 // the tail is truncated and replaced by other entries
	r.reset()
	if r.get(next, &l) || r.bytes != 0 {
		t.Fatal("an entry is kept that was cut off", r.bytes)
	}
	write(3, 10)
	wantRange(next-3, next-1)
	next += 100 // a snapshot supersedes the log
	write(3, 10)
	wantRange(next-3, next-1)
}
