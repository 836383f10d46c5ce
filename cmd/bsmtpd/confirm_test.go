package main

import (
	"io"
	"testing"
)

func TestASignalCancelsAPrompt(t *testing.T) {
	in, keyboard := io.Pipe()
	defer keyboard.Close()
	interrupted := make(chan struct{})
	close(interrupted)
	a := newApp(in, io.Discard, io.Discard, nil)
	if a.interrupted = interrupted; a.sure() {
		t.Error("the signal counts as a confirmation")
	}
}
