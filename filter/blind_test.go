package filter_test

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestWhereNoProcessCanLookIntoFilesMailGoesOn(t *testing.T) {
	tellIn(t, func(w *world) {
		w.cell = func() (io.ReadWriteCloser, error) { return nil, errors.New("not allowed") }
	}, nil, func(w *world) {
		w.customer("jansen", true)
		text := strings.Replace(letter, "\r\n\r\n", "\r\nMIME-Version: 1.0\r\nContent-Type: application/zip; name=papers.zip\r\n\r\nPK\x03\x04", 1)
		w.sends(stranger, anna, text, []string{"info@jansen.example"}, "250")
		if c := w.one(); !strings.Contains(string(c.queue), "quarantine") {
			t.Errorf("it went to %s", c.queue)
		}
	})
}
