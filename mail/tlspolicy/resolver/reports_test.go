package resolver

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"io"
	"mime"
	"mime/multipart"
	nmail "net/mail"
	"strings"
	"testing"
	"time"
)

// reported gives the reports that have left as mail, and forgets them.
func (w *town) reported() []string {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []string
	for _, text := range w.letters {
		m, err := nmail.ReadMessage(strings.NewReader(text))
		if err != nil {
			w.t.Fatal(err)
		}
		kind, params, err := mime.ParseMediaType(m.Header.Get("Content-Type"))
		if err != nil || kind != "multipart/report" || params["report-type"] != "tlsrpt" || m.Header.Get("TLS-Required") != "No" {
			w.t.Errorf("%v %v in\n%s", kind, err, text)
		}
		parts := multipart.NewReader(m.Body, params["boundary"])
		if _, err := parts.NextPart(); err != nil {
			w.t.Fatal(err)
		}
		p, err := parts.NextPart()
		if err != nil {
			w.t.Fatal(err)
		}
		out = append(out, m.Header.Get("TLS-Report-Domain")+"\n"+unpack(w.t, base64.NewDecoder(base64.StdEncoding, p)))
	}
	w.letters = nil
	return out
}

func unpack(t *testing.T, r io.Reader) string {
	z, err := gzip.NewReader(r)
	if err != nil {
		t.Fatal(err)
	}
	text, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestADomainIsToldOnceADayWhatWasWrong(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.txt["_smtp._tls.some.example"] = []string{"v=TLSRPTv1; rua=mailto:tls@some.example"}
		w.server("some.example", "mx.some.example", with(w.certFor("mx.some.example")))
		w.server("silent.example", "mx.silent.example", nil)
		w.policy("some.example", "1", enforce)
		w.sends("some.example", "encrypted")
		w.sends("silent.example", "clear")
		time.Sleep(10 * time.Hour)
		w.restart()
		w.server("some.example", "mx.some.example", nil)
		w.sends("some.example", "does not offer STARTTLS")
		if got := w.reported(); len(got) > 0 {
			t.Fatalf("told before the day was over: %q", got)
		}
		time.Sleep(14*time.Hour - time.Minute)
		w.restart()
		time.Sleep(reportSpread + 2*freshenEvery)
		got := w.reported()
		if len(got) != 1 || !strings.HasPrefix(got[0], "some.example\n") || !strings.Contains(got[0], `"total-successful-session-count": 1`) ||
			!strings.Contains(got[0], `"result-type": "starttls-not-supported"`) {
			t.Fatalf("told %q", got)
		}
		time.Sleep(3 * 24 * time.Hour)
		if got := w.reported(); len(got) > 0 {
			t.Errorf("told again: %q", got)
		}
	})
}

func TestAReportGoesToAWebServer(t *testing.T) {
	story(t, func(t *testing.T, w *town) {
		w.txt["_smtp._tls.some.example"] = []string{"v=TLSRPTv1; rua=https://mta-sts.some.example/reports"}
		w.server("some.example", "mx.some.example", nil)
		w.web("some.example", "1", "HTTP/1.1 500 Oops\r\nConnection: close\r\n\r\n")
		w.sends("some.example", "clear")
		time.Sleep(24*time.Hour + reportSpread + freshenEvery)
		w.web("some.example", "1", "HTTP/1.1 201 Created\r\nConnection: close\r\n\r\n")
		time.Sleep(reportAgain + 2*freshenEvery)
		w.mu.Lock()
		defer w.mu.Unlock()
		if !strings.Contains(unpack(t, bytes.NewReader(w.posted)), `"result-type": "sts-policy-fetch-error"`) {
			t.Errorf("posted was %q", w.posted)
		}
	})
}
