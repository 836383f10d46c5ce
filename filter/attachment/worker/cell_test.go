package worker

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"bsmtpd/filter/attachment"
)

const (
	isDamaged = ": cannot be inspected: this ZIP file is damaged"
	breaks    = ": cannot be inspected: it crashes the file parser"
)

func TestAFileIsLookedIntoInAnotherProcess(t *testing.T) {
	w := newWorld(t, 2)
	w.wants([]string{"one.zip", "two.zip"}, "one.zip"+isDamaged, "two.zip"+isDamaged)
	if w.log.Len() > 0 {
		t.Errorf("the log says %s", w.log)
	}
}

func TestFromInsideACellNothingCanBeReached(t *testing.T) {
	w := newWorld(t, 1)
	w.wants([]string{"ways out.zip"}, "ways out.zip"+isDamaged)
}

func TestAFileThatBreaksLibrariesHidesNoOther(t *testing.T) {
	w := newWorld(t, 1)
	w.wants([]string{"one.zip", "crash.zip", "two.zip"}, "one.zip"+isDamaged, "crash.zip"+breaks, "two.zip"+isDamaged)
}

func TestAFileWithoutEndIsGivenUpAtOnce(t *testing.T) {
	w := newWorld(t, 1)
	const slow = "inspection takes more than 200ms"
	w.wants([]string{"one.zip", "endless.zip", "two.zip"}, "one.zip"+isDamaged, "endless.zip: cannot be inspected: "+slow, "two.zip: was not opened because "+slow)
	w.wants([]string{"three.zip"}, "three.zip"+isDamaged)
	if w.log.Len() > 0 {
		t.Errorf("the log says %s", w.log)
	}
}

func TestMemoryIsBounded(t *testing.T) {
	w := newWorld(t, 1)
	w.wants([]string{"huge.zip"}, "huge.zip: cannot be inspected: inspection requires more than 256 MiB of memory")
	w.wants([]string{"bomb.zip"}, "bomb.zip"+breaks)
}

func TestMessagesWaitForTheirTurn(t *testing.T) {
	w := newWorld(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := w.Look(t.Context(), func(look func(File) error) error {
		if err := look(damaged("one.zip")); err != nil {
			return err
		}
		if _, err := w.looks(ctx, "two.zip"); !errors.Is(err, context.Canceled) {
			t.Errorf("there is one process, and another message was looked at: %v", err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	w.wants([]string{"two.zip"}, "two.zip"+isDamaged)
}

func TestAMachineWithoutProcessesIsToldFromOneThatHasNoneNow(t *testing.T) {
	w := newWorld(t, 1)
	real := w.start
	w.start = func() (io.ReadWriteCloser, error) { return nil, errors.New("not allowed") }
	w.Try(t.Context())
	for range 2 {
		if _, err := w.looks(t.Context(), "one.zip"); !errors.Is(err, ErrBlind) {
			t.Errorf("the error is %v", err)
		}
	}
	if n := strings.Count(w.log.String(), "level=ERROR"); n != 1 {
		t.Errorf("the log tells it %d times", n)
	}
	w.start = real
	w.wants([]string{"endless.zip"}, "endless.zip: cannot be inspected: inspection takes more than 200ms") // this cell ends
	w.start = func() (io.ReadWriteCloser, error) { return nil, errors.New("no memory") }
	if _, err := w.looks(t.Context(), "one.zip"); err == nil || errors.Is(err, ErrBlind) {
		t.Errorf("the error is %v", err)
	}
}

func TestWhatACellSaysIsNotBelieved(t *testing.T) {
	long := strings.Repeat("x", 500)
	for _, f := range attachment.Told([]attachment.Finding{
		{Path: []string{"a\r\nb" + long}, Class: attachment.Closed, What: "\x1b[2J" + long},
		{Path: []string{"a"}, Class: "no-class", What: "is nothing"},
		{Class: attachment.Closed},
	}) {
		if f.Class != attachment.Closed || len(f.Path) != 1 || len(f.Path[0]) > 100 || len(f.What) > 300 || strings.ContainsAny(f.Path[0]+f.What, "\r\n\x1b") {
			t.Errorf("it would show %+v", f)
		}
	}
}

// BenchmarkAnInvoice is what a cell costs beside its work: a file of 200 kB, which is damaged.
func BenchmarkAnInvoice(b *testing.B) {
	w := newWorld(b, 1)
	content := strings.Repeat("PK\x03\x04 invoice", 200_000/12)
	b.SetBytes(int64(len(content)))
	for b.Loop() {
		if _, err := w.Look(b.Context(), func(look func(File) error) error { return look(file("one.zip", content)) }); err != nil {
			b.Fatal(err)
		}
	}
}
