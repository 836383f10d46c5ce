package filter_test

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestMailIsQuarantinedWithoutInspectionWorker(t *testing.T) {
	runCustomFixture(t, func(fx *fixture) {
		fx.startWorker = func() (io.ReadWriteCloser, error) { return nil, errors.New("not allowed") }
	}, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true)
		msg := strings.Replace(sampleMessage, "\r\n\r\n", "\r\nMIME-Version: 1.0\r\nContent-Type: application/zip; name=papers.zip\r\n\r\nPK\x03\x04", 1)
		fx.sendExpect(externalIP, anna, msg, []string{"info@jansen.example"}, "250")
		if c := fx.takeOne(); !strings.Contains(string(c.queue), "quarantine") {
			t.Errorf("it went to %s", c.queue)
		}
	})
}
