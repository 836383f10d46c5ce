package interop

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/mail"
	"net/netip"
	"net/textproto"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

var update = flag.Bool("update", false, "write the table of verdicts")

const (
	verdictsFile   = "testdata/verdicts.txt"
	verdictsHeader = `# What becomes of each message of the corpus that a stranger brings to an account with
# "filtered" and default settings: by what is built in, and with Rspamd. Greylisting is off.
# "BSMTPD_TEST_TIER=integration go test ./test/interop -run Verdict -update" writes this; ham may be marked for a reason that the test tells, and no more.
`
)

// taggedHam lists the ham samples that the default settings tag as spam, with the reason. They give the classifier
// almost no evidence, and an uncertain result counts against a message.
var taggedHam = map[string]string{
	"ham/016": "a notification of a few words that shout",
}

// verdicts holds one message's verdicts with the built-in checks alone and with Rspamd.
type verdicts struct{ builtin, rspamd string }

func TestTheVerdictOnEachMessageIsKnown(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	samples := loadCorpus(t)
	z := readZone(t, "testdata/corpus.zone")
	for _, m := range samples {
		addSenderRecords(z, originOf(m.body))
	}
	c, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	// Use the PROXY protocol to give each message its original client address, because the filter trusts loopback.
	settings := harness.Settings{"smtpd.proxies": []string{"127.0.0.1"}, "filter.lookups.resolver": []string{serveDNS(t, z, c)}, "filter.defaults": []string{"greylist=off"}, "smtpd.greet_wait": 0}
	want := readVerdicts(t)
	got := map[string]verdicts{}
	t.Run("built in", func(t *testing.T) {
		for name, r := range collectVerdicts(t, settings, samples) {
			got[name] = verdicts{r.Verdict, want[name].rspamd}
			if !strings.HasPrefix(name, "ham/") || r.Verdict == "accept" {
				continue
			}
			t.Logf("%s: %s, score %.1f: %s", name, r.Verdict, r.Score, r.Reason)
			if r.Verdict != "tag" || taggedHam[name] == "" {
				t.Errorf("%s is wanted, and default settings say %s", name, r.Verdict)
			}
		}
	})
	t.Run("with Rspamd", func(t *testing.T) {
		r := newRspamd(t, z)
		for name, r := range collectVerdicts(t, settings.With(harness.Settings{"filter.rspamd.address": r.scan, "filter.rspamd.timeout": "3m"}), samples) {
			got[name] = verdicts{got[name].builtin, r.Verdict}
		}
	})
	for _, m := range samples {
		if !*update && got[m.name] != want[m.name] {
			t.Errorf("%s: the verdicts are %+v, and were %+v; if that is meant, use -update", m.name, got[m.name], want[m.name])
		}
	}
	if *update && !t.Failed() {
		writeVerdicts(t, samples, got)
	}
}

// concurrentSenders is the number of messages sent in parallel, since Rspamd spends much of its time waiting.
const concurrentSenders = 16

// collectVerdicts sends all samples to a new server and returns their history records, by sample name.
func collectVerdicts(t *testing.T, settings harness.Settings, samples []sample) map[string]wire.HistoryRow {
	t.Helper()
	s := startServer(t, settings)
	s.addCustomer("jansen", "127.0.0.1:1", "--filtered", "--quota", "1GiB")
	rows := make([]wire.HistoryRow, len(samples))
	var wg sync.WaitGroup
	for first := range concurrentSenders {
		wg.Go(func() {
			for i := first; i < len(samples); i += concurrentSenders {
				rows[i] = s.verdict(fmt.Sprintf("m%d@jansen.example", i), samples[i].body)
			}
		})
	}
	wg.Wait()
	out := map[string]wire.HistoryRow{}
	for i, m := range samples {
		if out[m.name] = rows[i]; rows[i].Verdict == "" {
			t.Fatalf("%s has no verdict: %s", m.name, rows[i].Reason)
		}
	}
	return out
}

// verdict sends a message and returns its history record. If the result has no Verdict, its Reason holds the error.
func (s *server) verdict(to string, body []byte) (out wire.HistoryRow) {
	o := originOf(body)
	conn, err := net.Dial("tcp", s.SMTP())
	if err != nil {
		return wire.HistoryRow{Reason: err.Error()}
	}
	defer conn.Close()
	family := "TCP4"
	if o.client.Is6() {
		family = "TCP6"
	}
	conn.SetDeadline(time.Now().Add(harness.Timeout))
	r := textproto.NewConn(conn)
	for _, step := range []struct {
		code    int
		command string
	}{
		{220, fmt.Sprintf("PROXY %s %s %s 4711 25", family, o.client, o.client)}, {250, "EHLO " + o.helo},
		{250, "MAIL FROM:<" + o.from + "> BODY=8BITMIME"}, {250, "RCPT TO:<" + to + ">"}, {354, "DATA"}, {250, string(dotStuff(body)) + "."},
	} {
		if err = r.PrintfLine("%s", step.command); err == nil {
			_, _, err = r.ReadResponse(step.code)
		}
		var rejection *textproto.Error
		if errors.As(err, &rejection) && rejection.Code/100 == 5 && step.code == 250 {
			return wire.HistoryRow{Verdict: "reject", Reason: rejection.Error()}
		}
		if err != nil {
			return wire.HistoryRow{Reason: err.Error()}
		}
	}
	for row, err := range s.API.History(context.Background(), wire.HistoryFilter{To: to}, client.Page{}) {
		if err != nil {
			return wire.HistoryRow{Reason: err.Error()}
		}
		out = row
	}
	return out
}

// origin is the client and envelope sender of a corpus message's original delivery, as far as its header shows.
type origin struct {
	client     netip.Addr
	helo, from string
}

var receivedFromRE = regexp.MustCompile(`(?i)^from\s+([a-z0-9.-]+\.[a-z]+)\s[^\[]*\[(?:ipv6:)?([0-9a-f.:]+)\]`)

func originOf(body []byte) origin {
	o := origin{netip.MustParseAddr("203.0.113.5"), "mail.sender.example", "somebody@sender.example"}
	m, err := mail.ReadMessage(bufio.NewReader(bytes.NewReader(body)))
	if err != nil {
		return o
	}
	for _, header := range []string{"Return-Path", "From"} {
		a, err := mail.ParseAddress(strings.TrimSpace(m.Header.Get(header)))
		if err == nil && !strings.ContainsFunc(a.Address, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }) {
			o.from = a.Address
			break
		}
	}
	for _, r := range m.Header["Received"] {
		if f := receivedFromRE.FindStringSubmatch(r); f != nil {
			if a, err := netip.ParseAddr(f[2]); err == nil && a.IsGlobalUnicast() && !a.IsPrivate() {
				o.client, o.helo = a, f[1]
				break
			}
		}
	}
	return o
}

func readVerdicts(t *testing.T) map[string]verdicts {
	t.Helper()
	text, err := os.ReadFile(verdictsFile)
	if err != nil && !*update {
		t.Fatal(err)
	}
	out := map[string]verdicts{}
	for line := range strings.Lines(string(text)) {
		if f := strings.Fields(line); len(f) == 3 && f[0] != "#" {
			out[f[0]] = verdicts{f[1], f[2]}
		}
	}
	return out
}

func writeVerdicts(t *testing.T, samples []sample, got map[string]verdicts) {
	t.Helper()
	var b strings.Builder
	b.WriteString(verdictsHeader)
	fmt.Fprintf(&b, "#%-59s %-11s %s\n", " message", "built in", "with Rspamd")
	for _, m := range samples {
		fmt.Fprintf(&b, "%-60s %-11s %s\n", m.name, got[m.name].builtin, got[m.name].rspamd)
	}
	writeFile(t, verdictsFile, b.String())
}
