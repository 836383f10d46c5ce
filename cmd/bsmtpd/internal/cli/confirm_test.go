package cli

import (
	"io"
	"testing"
)

func TestASignalCancelsAPrompt(t *testing.T) {
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	interrupted := make(chan struct{})
	close(interrupted)
	a := NewApp(in, io.Discard, io.Discard, nil)
	if a.Interrupted = interrupted; a.Confirm() {
		t.Error("the signal counts as a confirmation")
	}
}
