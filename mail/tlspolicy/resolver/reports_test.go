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

// takeReports returns the decoded reports that were emailed since the last call.
func (f *fixture) takeReports() []string {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	var out []string
	for _, text := range f.reportMails {
		m, err := nmail.ReadMessage(strings.NewReader(text))
		if err != nil {
			f.t.Fatal(err)
		}
		kind, params, err := mime.ParseMediaType(m.Header.Get("Content-Type"))
		if err != nil || kind != "multipart/report" || params["report-type"] != "tlsrpt" || m.Header.Get("TLS-Required") != "No" {
			f.t.Errorf("%v %v in\n%s", kind, err, text)
		}
		parts := multipart.NewReader(m.Body, params["boundary"])
		if _, err := parts.NextPart(); err != nil {
			f.t.Fatal(err)
		}
		p, err := parts.NextPart()
		if err != nil {
			f.t.Fatal(err)
		}
		out = append(out, m.Header.Get("TLS-Report-Domain")+"\n"+gunzip(f.t, base64.NewDecoder(base64.StdEncoding, p)))
	}
	f.reportMails = nil
	return out
}

func gunzip(t *testing.T, r io.Reader) string {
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

func TestFailuresAreReportedOnceADay(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.txt["_smtp._tls.some.example"] = []string{"v=TLSRPTv1; rua=mailto:tls@some.example"}
		f.addServer("some.example", "mx.some.example", serverTLS(f.certFor("mx.some.example")))
		f.addServer("silent.example", "mx.silent.example", nil)
		f.publishPolicy("some.example", "1", enforcePolicy)
		f.expectConnect("some.example", "encrypted")
		f.expectConnect("silent.example", "clear")
		time.Sleep(10 * time.Hour)
		f.restart()
		f.addServer("some.example", "mx.some.example", nil)
		f.expectConnect("some.example", "does not offer STARTTLS")
		if got := f.takeReports(); len(got) > 0 {
			t.Fatalf("reports were sent before the day was over: %q", got)
		}
		time.Sleep(14*time.Hour - time.Minute)
		f.restart()
		time.Sleep(reportJitter + 2*refreshInterval)
		got := f.takeReports()
		if len(got) != 1 || !strings.HasPrefix(got[0], "some.example\n") || !strings.Contains(got[0], `"total-successful-session-count": 1`) ||
			!strings.Contains(got[0], `"result-type": "starttls-not-supported"`) {
			t.Fatalf("reports = %q", got)
		}
		time.Sleep(3 * 24 * time.Hour)
		if got := f.takeReports(); len(got) > 0 {
			t.Errorf("reports were sent again: %q", got)
		}
	})
}

func TestAReportGoesToAWebServer(t *testing.T) {
	runFixture(t, func(t *testing.T, f *fixture) {
		f.txt["_smtp._tls.some.example"] = []string{"v=TLSRPTv1; rua=https://mta-sts.some.example/reports"}
		f.addServer("some.example", "mx.some.example", nil)
		f.setHTTPResponse("some.example", "1", "HTTP/1.1 500 Oops\r\nConnection: close\r\n\r\n")
		f.expectConnect("some.example", "clear")
		time.Sleep(24*time.Hour + reportJitter + refreshInterval)
		f.setHTTPResponse("some.example", "1", "HTTP/1.1 201 Created\r\nConnection: close\r\n\r\n")
		time.Sleep(reportRetryDelay + 2*refreshInterval)
		f.mu.Lock()
		defer f.mu.Unlock()
		if !strings.Contains(gunzip(t, bytes.NewReader(f.posted)), `"result-type": "sts-policy-fetch-error"`) {
			t.Errorf("posted was %q", f.posted)
		}
	})
}
