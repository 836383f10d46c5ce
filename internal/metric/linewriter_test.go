package metric

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// gatedWriter is a writer whose writes block until the channel open is closed.
type gatedWriter struct {
	mu     sync.Mutex
	got    bytes.Buffer
	writes int
	open   chan struct{}
}

func (g *gatedWriter) Write(p []byte) (int, error) {
	<-g.open
	g.mu.Lock()
	defer g.mu.Unlock()
	g.writes++
	return g.got.Write(p)
}

func (g *gatedWriter) counts() (writes, lines int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.writes, strings.Count(g.got.String(), "\n")
}

func TestLinesShareAWriteWhileOneIsUnderWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gatedWriter{open: make(chan struct{})}
		l := NewLineWriter(g)
		var want strings.Builder
		for i := range 100 {
			line := fmt.Sprintf("line %d\n", i)
			want.WriteString(line)
			fmt.Fprint(l, line)
			synctest.Wait() // the first line is being written before the second arrives
		}
		close(g.open)
		if l.Close(); g.got.String() != want.String() {
			t.Errorf("got %q", g.got.String())
		}
		if g.writes != 2 {
			t.Errorf("%d writes; want one for the first line and one for the rest", g.writes)
		}
		fmt.Fprint(l, "after\n")
		if !strings.HasSuffix(g.got.String(), "after\n") {
			t.Error("a line after Close is lost")
		}
	})
}

func TestLinesAreBatchedUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gatedWriter{open: make(chan struct{})}
		close(g.open)
		l := NewLineWriter(g)
		for i := range 100 {
			fmt.Fprintf(l, "line %d\n", i)
			synctest.Wait()
		}
		if writes, _ := g.counts(); writes != 1 {
			t.Errorf("%d writes at once; want the first line only", writes)
		}
		time.Sleep(2 * minWriteInterval)
		if writes, lines := g.counts(); writes != 2 || lines != 100 {
			t.Errorf("%d lines in %d writes; want 100 in 2", lines, writes)
		}
		l.Close()
	})
}

func TestWriteBlocksWhenBufferIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gatedWriter{open: make(chan struct{})}
		l := NewLineWriter(g)
		fmt.Fprint(l, "first\n")
		synctest.Wait()
		fmt.Fprint(l, strings.Repeat("x", maxPendingBytes))
		wrote := make(chan struct{})
		go func() {
			fmt.Fprint(l, "last\n")
			close(wrote)
		}()
		synctest.Wait()
		select {
		case <-wrote:
			t.Error("a line was taken past the bound")
		default:
		}
		close(g.open)
		<-wrote
		l.Close()
		if !strings.HasSuffix(g.got.String(), "xlast\n") {
			t.Error("the last line is lost")
		}
	})
}

// failingWriter simulates a full disk until err is cleared.
type failingWriter struct{ err error }

func (f *failingWriter) Write(p []byte) (int, error) { return len(p), f.err }

func TestErrReportsFailedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &failingWriter{err: errors.New("no space left on device")}
		l := NewLineWriter(w)
		defer l.Close()
		fmt.Fprintln(l, "lost")
		synctest.Wait()
		if l.Err() == nil {
			t.Error("Err() = nil after a failed write")
		}
		time.Sleep(minWriteInterval)
		w.err = nil
		fmt.Fprintln(l, "written")
		synctest.Wait()
		if err := l.Err(); err != nil {
			t.Errorf("the error persists although writing is possible again: %v", err)
		}
	})
}

func TestStalledOutputDropsLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gatedWriter{open: make(chan struct{})}
		l := NewLineWriter(g)
		fmt.Fprint(l, "first\n")
		synctest.Wait()
		fmt.Fprint(l, strings.Repeat("x", maxPendingBytes-1)+"\n")
		start := time.Now()
		for range 1000 {
			fmt.Fprint(l, "lost\n")
		}
		if elapsed := time.Since(start); elapsed > 2*writeTimeout {
			t.Errorf("a thousand lines took %s", elapsed)
		}
		if err := l.Err(); err == nil || !strings.Contains(err.Error(), "has been blocked for") {
			t.Errorf("Err() = %v, want a blocked-output error", err)
		}
		close(g.open)
		time.Sleep(2 * minWriteInterval)
		fmt.Fprint(l, "last\n")
		if err := l.Close(); err != nil || strings.Contains(g.got.String(), "lost") || !strings.HasSuffix(g.got.String(), "x\nlast\n") {
			t.Errorf("it goes on with %.20q, %v", g.got.String()[max(0, g.got.Len()-20):], err)
		}
	})
}

// The log's consumer hangs during shutdown, while parts of the server are still logging.
func TestStalledOutputDoesNotBlockClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &gatedWriter{open: make(chan struct{})}
		l := NewLineWriter(g)
		fmt.Fprint(l, "first\n")
		time.Sleep(time.Second)
		go func() {
			time.Sleep(time.Second)
			fmt.Fprint(l, "while it closes\n")
		}()
		start := time.Now()
		if err := l.Close(); err == nil || time.Since(start) > writeTimeout {
			t.Errorf("closed after %s: %v", time.Since(start), err)
		}
		close(g.open)
		<-l.done
		if got := g.got.String(); got != "first\nwhile it closes\n" {
			t.Errorf("written in the end: %q", got)
		}
	})
}
