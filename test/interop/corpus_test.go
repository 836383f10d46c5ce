package interop

import (
	"bytes"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/external"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// sample is a corpus message as a client sends it, with CRLF line endings.
type sample struct {
	name string
	body []byte
}

func loadCorpus(t *testing.T) []sample {
	t.Helper()
	corpusDir := external.Path(t, "corpus")
	var out []sample
	for _, folder := range []string{"ham", "spam", "mime-rspamd", "mime-enmime"} {
		err := filepath.WalkDir(external.Path(t, "corpus/"+folder), func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			b, err := os.ReadFile(path)
			name, _ := filepath.Rel(corpusDir, path)
			out = append(out, sample{name, toCRLF(b)})
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return out
}

// toCRLF ends every line with CRLF, including the last, as a client does when it sends a Unix file.
func toCRLF(b []byte) []byte {
	b = bytes.ReplaceAll(b, []byte("\r\n"), []byte("\n"))
	if !bytes.HasSuffix(b, []byte("\n")) {
		b = append(bytes.Clone(b), '\n')
	}
	return bytes.ReplaceAll(b, []byte("\n"), []byte("\r\n"))
}

// rejectedSamples maps the corpus messages that must be rejected to the expected reply. The current corpus has
// none, because no message has a NUL, a bare CR or a 10 KB line.
var rejectedSamples = map[string]string{}

// expectedChanges maps the samples that are modified in transit to a function that makes the expected change. All
// such samples violate RFC 5322.
type expectedChanges map[string]func([]byte) []byte

// refoldedSamples lists the samples with a header line that is too long for SMTP. The line is folded where white
// space is not significant.
var refoldedSamples = []string{"mime-rspamd/dkim_large_hlist.eml"}

// mboxSamples lists the samples that begin with an mbox "From " line.
var mboxSamples = []string{"ham/016", "ham/cjk/gb2312.2", "ham/cjk/iso-2022-jp.1", "ham/dkim/MultipleReceived_08", "ham/mailman_message.txt",
	"ham/mime2", "ham/mime4", "ham/mime8", "spam/002", "spam/005", "spam/007", "spam/009", "spam/016", "spam/dnsbl_domsonly.eml", "spam/unicode1"}

// withCommonChanges returns the changes that bsmtpd makes for every destination, plus the extra ones of a
// particular server.
func withCommonChanges(extra expectedChanges) expectedChanges {
	all := expectedChanges{
		"spam/bsmtp": func(b []byte) []byte { return append([]byte("\r\n"), b...) }, // begins with SMTP commands
		"mime-enmime/qp-utf8-header-no-break.raw": insertBefore("This is a multi-part message"),
	}
	for _, name := range mboxSamples {
		all[name] = func(b []byte) []byte { return append([]byte("X-Mailbox-Line: "), b...) }
	}
	maps.Copy(all, extra)
	return all
}

func insertBefore(text string) func([]byte) []byte {
	return func(b []byte) []byte {
		return bytes.Replace(b, []byte("\r\n"+text), []byte("\r\n\r\n"+text), 1)
	}
}

var (
	postfixChanges = withCommonChanges(expectedChanges{
		// "From : <admin@legitimate.com>"
		"mime-rspamd/phish_sender3.eml": func(b []byte) []byte { return bytes.Replace(b, []byte("\nFrom :"), []byte("\nFrom:"), 1) },
	})
	eximChanges = withCommonChanges(expectedChanges{"ham/no_body": appendEmptyLine, "mime-rspamd/rcvd7.eml": appendEmptyLine}) // these have a header but no body
)

func appendEmptyLine(b []byte) []byte { return append(bytes.Clone(b), "\r\n"...) }

func TestEveryMessageArrivesAtPostfixAsItWasSent(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	p := newPostfix(t)
	p.start()
	relayCorpus(t, map[string]string{"bdat": p.route("bdat"), "data": p.route("data")}, p.delivered, postfixChanges)
}

func TestEveryMessageArrivesAtEximAsItWasSent(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	e := newExim(t)
	relayCorpus(t, map[string]string{"bdat": e.route("bdat"), "data": e.route("data")}, e.delivered, eximChanges)
}

func TestEveryMessageArrivesAtASinkAsItWasSent(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	bdat, data, slow := newSink(t), newSink(t, "PIPELINING", "8BITMIME", "SMTPUTF8"), newSink(t, "8BITMIME", "SMTPUTF8")
	delivered := map[string][]string{}
	messagesFor := func(local string) []string {
		for _, dest := range []*sink{bdat, data, slow} {
			for len(dest.received) > 0 {
				d := <-dest.received
				to, _, _ := strings.Cut(strings.TrimPrefix(d.To[0], "TO:<"), "@")
				delivered[to] = append(delivered[to], string(d.Body))
			}
		}
		return delivered[local]
	}
	relayCorpus(t, map[string]string{"bdat": bdat.addr, "data": data.addr, "slow": slow.addr}, messagesFor, withCommonChanges(nil))
}

// relayCorpus sends the corpus by both DATA and BDAT to one customer per route, and checks the mailboxes on the
// destination server. A recipient's local part encodes the sample's index, the inbound method and the route, as in
// "12.data.bdat".
func relayCorpus(t *testing.T, routes map[string]string, delivered func(local string) []string, changes expectedChanges) {
	t.Helper()
	samples := loadCorpus(t)
	s := startServer(t, harness.Settings{"quota.default": "1GiB"})
	for name, route := range routes {
		s.addCustomer(name, route)
	}
	for method, send := range map[string]func(*smtpClient, message) string{"data": (*smtpClient).sendData, "bdat": (*smtpClient).sendBDAT} {
		c := connect(t, s.SMTP()).hello()
		for i, m := range samples {
			msg := message{from: "anna@pietersen.example", body: m.body}
			if bytes.ContainsFunc(m.body, func(r rune) bool { return r > 0x7f }) {
				msg.params = " BODY=8BITMIME"
			}
			for name := range routes {
				msg.to = append(msg.to, fmt.Sprintf("%d.%s.%s@%s.example", i, method, name, name))
			}
			got := send(c, msg)
			if want, rejected := rejectedSamples[m.name]; rejected {
				if !strings.HasPrefix(got, want) {
					t.Errorf("%s by %s: %q, want %s", m.name, method, got, want)
				}
				continue
			}
			expectQueued(t, got)
		}
	}
	for name := range routes {
		s.WaitEmpty(name)
	}
	for i, m := range samples {
		if _, rejected := rejectedSamples[m.name]; rejected {
			continue
		}
		want := m.body
		if change := changes[m.name]; change != nil {
			if want = change(m.body); bytes.Equal(want, m.body) {
				t.Fatalf("%s: nothing is altered", m.name)
			}
		}
		for name := range routes {
			for _, method := range []string{"data", "bdat"} {
				checkDelivered(t, m.name+" by "+method+" to "+name, fmt.Sprintf("%d.%s.%s", i, method, name), delivered, want)
			}
		}
	}
	t.Logf("%d messages, in by DATA and BDAT, out to %d customers", len(samples), len(routes))
}

// checkDelivered checks that a mailbox has exactly one message, and that it equals want apart from prepended header
// fields.
func checkDelivered(t *testing.T, label, local string, delivered func(string) []string, want []byte) {
	t.Helper()
	var got []string
	harness.Until(t, label+" is in its mailbox", func() bool { got = delivered(local); return len(got) > 0 })
	if len(got) != 1 {
		t.Errorf("%s came %d times", label, len(got))
	}
	if name, _, _ := strings.Cut(label, " "); slices.Contains(refoldedSamples, name) {
		if stripSpace := strings.NewReplacer("\r", "", "\n", "", "\t", "", " ", ""); !strings.HasSuffix(stripSpace.Replace(got[0]), stripSpace.Replace(string(want))) {
			t.Errorf("%s came changed:\n%s", label, describeDiff(got[0], string(want)))
		}
		return
	}
	added, ok := strings.CutSuffix(got[0], string(want))
	if !ok {
		t.Errorf("%s came changed:\n%s", label, describeDiff(got[0], string(want)))
		return
	}
	if !strings.Contains(added, "\tby mx.provider.example with ESMTP id ") {
		t.Errorf("%s lacks our Received field: %q", label, added)
	}
	for line := range strings.Lines(added) {
		name, _, _ := strings.Cut(line, ":")
		if line[0] != '\t' && line[0] != ' ' && !slices.Contains(addedHeaders, strings.ToLower(name)) {
			t.Errorf("%s has %q in front", label, line)
		}
	}
}

// addedHeaders lists the header fields that bsmtpd and the destination server may prepend.
var addedHeaders = []string{"received", "return-path", "delivered-to", "x-original-to", "envelope-to", "delivery-date", "x-bsmtpd-filter"}

// describeDiff describes the first difference between want and the message got, which should end with want.
func describeDiff(got, want string) string {
	first, _, _ := strings.Cut(want, "\r\n")
	offset := strings.Index(got, first)
	if offset < 0 {
		return fmt.Sprintf("%q is not in it: %.300q", first, got)
	}
	got = got[offset:]
	n := 0
	for n < len(got) && n < len(want) && got[n] == want[n] {
		n++
	}
	from := max(0, n-60)
	return fmt.Sprintf("octet %d: got  %.120q\n          want %.120q", n, got[from:], want[from:])
}
