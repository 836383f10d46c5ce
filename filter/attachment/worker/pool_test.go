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
	damagedText = ": cannot be inspected: this ZIP file is damaged"
	crashText   = ": cannot be inspected: it crashes the file parser"
)

func TestFileIsInspectedInWorkerProcess(t *testing.T) {
	fx := newFixture(t, 2)
	fx.wantFindings([]string{"one.zip", "two.zip"}, "one.zip"+damagedText, "two.zip"+damagedText)
	if fx.log.Len() > 0 {
		t.Errorf("the log says %s", fx.log)
	}
}

func TestWorkerIsSandboxed(t *testing.T) {
	fx := newFixture(t, 1)
	fx.wantFindings([]string{"ways out.zip"}, "ways out.zip"+damagedText)
}

func TestAFileThatBreaksLibrariesHidesNoOther(t *testing.T) {
	fx := newFixture(t, 1)
	fx.wantFindings([]string{"one.zip", "crash.zip", "two.zip"}, "one.zip"+damagedText, "crash.zip"+crashText, "two.zip"+damagedText)
}

func TestEndlessInspectionIsAborted(t *testing.T) {
	fx := newFixture(t, 1)
	const slow = "inspection takes more than 200ms"
	fx.wantFindings([]string{"one.zip", "endless.zip", "two.zip"}, "one.zip"+damagedText, "endless.zip: cannot be inspected: "+slow, "two.zip: was not opened because "+slow)
	fx.wantFindings([]string{"three.zip"}, "three.zip"+damagedText)
	if fx.log.Len() > 0 {
		t.Errorf("the log says %s", fx.log)
	}
}

func TestMemoryIsBounded(t *testing.T) {
	fx := newFixture(t, 1)
	fx.wantFindings([]string{"huge.zip"}, "huge.zip: cannot be inspected: inspection requires more than 256 MiB of memory")
	fx.wantFindings([]string{"bomb.zip"}, "bomb.zip"+crashText)
}

func TestMessagesWaitForFreeWorker(t *testing.T) {
	fx := newFixture(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := fx.Inspect(t.Context(), func(inspect func(File) error) error {
		if err := inspect(damagedZip("one.zip")); err != nil {
			return err
		}
		if _, err := fx.inspectFiles(ctx, "two.zip"); !errors.Is(err, context.Canceled) {
			t.Errorf("a second message did not wait for the only worker: %v", err)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	fx.wantFindings([]string{"two.zip"}, "two.zip"+damagedText)
}

func TestErrUnavailableOnlyIfNoWorkerEverStarted(t *testing.T) {
	fx := newFixture(t, 1)
	realStart := fx.start
	fx.start = func() (io.ReadWriteCloser, error) { return nil, errors.New("not allowed") }
	fx.Probe(t.Context())
	for range 2 {
		if _, err := fx.inspectFiles(t.Context(), "one.zip"); !errors.Is(err, ErrUnavailable) {
			t.Errorf("the error is %v", err)
		}
	}
	if n := strings.Count(fx.log.String(), "level=ERROR"); n != 1 {
		t.Errorf("the error was logged %d times, want 1", n)
	}
	fx.start = realStart
	fx.wantFindings([]string{"endless.zip"}, "endless.zip: cannot be inspected: inspection takes more than 200ms") // the worker exits
	fx.start = func() (io.ReadWriteCloser, error) { return nil, errors.New("no memory") }
	if _, err := fx.inspectFiles(t.Context(), "one.zip"); err == nil || errors.Is(err, ErrUnavailable) {
		t.Errorf("the error is %v", err)
	}
}

func TestWorkerFindingsAreSanitized(t *testing.T) {
	long := strings.Repeat("x", 500)
	for _, f := range attachment.SanitizeFindings([]attachment.Finding{
		{Path: []string{"a\r\nb" + long}, Class: attachment.Unreadable, Description: "\x1b[2J" + long},
		{Path: []string{"a"}, Class: "no-class", Description: "is nothing"},
		{Class: attachment.Unreadable},
	}) {
		if f.Class != attachment.Unreadable || len(f.Path) != 1 || len(f.Path[0]) > 100 || len(f.Description) > 300 || strings.ContainsAny(f.Path[0]+f.Description, "\r\n\x1b") {
			t.Errorf("it would show %+v", f)
		}
	}
}

// BenchmarkWorkerOverhead measures the overhead of using a worker process, with a damaged file of 200 kB.
func BenchmarkWorkerOverhead(b *testing.B) {
	fx := newFixture(b, 1)
	content := strings.Repeat("PK\x03\x04 invoice", 200_000/12)
	b.SetBytes(int64(len(content)))
	for b.Loop() {
		if _, err := fx.Inspect(b.Context(), func(inspect func(File) error) error { return inspect(newFile("one.zip", content)) }); err != nil {
			b.Fatal(err)
		}
	}
}
