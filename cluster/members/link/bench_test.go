package link_test

import (
	"io"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// These benchmarks measure connection setup and throughput over loopback.

func BenchmarkDial(b *testing.B) {
	f := loopback(b)
	x, y := f.start("x"), f.start("y")
	for b.Loop() {
		c, err := x.Raft().Dial(raft.ServerAddress("y"), 0)
		if err != nil {
			b.Fatal(err)
		}
		remote, err := y.Raft().Accept()
		if err != nil {
			b.Fatal(err)
		}
		c.Close()
		remote.Close()
	}
}

func BenchmarkCall4KiB(b *testing.B) {
	f := loopback(b)
	x, _ := f.start("x"), f.start("y")
	body := strings.Repeat("x", 4<<10)
	b.SetBytes(int64(len(body)))
	b.SetParallelism(32) // 64 at a time on two processors
	b.RunParallel(func(p *testing.PB) {
		for p.Next() {
			if _, _, err := x.call("y", body); err != nil {
				b.Error(err)
				return
			}
		}
	})
}

func BenchmarkStream256KiB(b *testing.B) {
	f := loopback(b)
	x, y := f.start("x"), f.start("y")
	local, remote := x.openStream(y)
	go io.Copy(io.Discard, remote)
	chunk := make([]byte, 256<<10)
	b.SetBytes(int64(len(chunk)))
	for b.Loop() {
		if _, err := local.Write(chunk); err != nil {
			b.Fatal(err)
		}
	}
}

func loopback(b *testing.B) *fixture { return newFixture(b, nil) }
