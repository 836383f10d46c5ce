package bounce

import (
	"bufio"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"mime"
	"mime/multipart"
	netmail "net/mail"
	"net/textproto"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

var update = flag.Bool("update", false, "write the golden notifications instead of comparing them")

var noon = mail.At(time.Date(2026, 11, 23, 12, 0, 0, 0, time.UTC))

const original = "Received: from pc.example.org by mx.example.net; Mon, 23 Nov 2026 10:00:00 +0000\r\n" +
	"From: Els <els@example.org>\r\nTo: jansen@klant.example\r\nSubject: Offerte\r\n" +
	"Message-ID: <1@pc.example.org>\r\n\r\nGoedemorgen,\r\n\r\n-- \r\nEls\r\n"

func testOptions() Options {
	return Options{Hostname: "mx.example.net", Locale: mailgen.English, Now: noon, Boundary: "dsn4f1x", MaxReturn: 50 << 10}
}

// pendingDSN returns a pending DSN with one failed recipient, modified by the change functions.
func pendingDSN(change ...func(*spool.PendingDSN)) spool.PendingDSN {
	dsn := spool.PendingDSN{
		Key:     spool.DSNKey{ID: mail.NewID(7, 1), Queue: "account/jansen", Seq: 3},
		From:    "els@example.org",
		EnvID:   "QQ314159",
		Arrived: noon.Add(-2 * time.Hour),
		Created: noon,
		Size:    int64(len(original)),
		Body:    mail.NewID(7, 1),
		To: []spool.DSNRecipient{{
			Address: "jansen@klant.example", Original: "rfc822;Jansen@klant.example",
			Action: spool.NotifyFailed, Cause: spool.FailRemote,
			Reply:  mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "no such user here"},
			Remote: "mail.klant.example", LastAttempt: noon.Add(-time.Minute),
		}},
	}
	for _, f := range change {
		f(&dsn)
	}
	return dsn
}

func withCause(action spool.NotifyAction, c spool.FailCause, r mail.Reply, remote string) func(*spool.PendingDSN) {
	return func(dsn *spool.PendingDSN) {
		t := &dsn.To[0]
		t.Action, t.Cause, t.Reply, t.Remote = action, c, r, remote
	}
}

func reply(code int, s mail.Status, text string) mail.Reply {
	return mail.Reply{Code: code, Status: s, Text: text}
}

func TestEveryCauseInEveryLanguageReadsAsRecorded(t *testing.T) {
	delayed := pendingDSN().To[0]
	delayed.Address, delayed.Original, delayed.Action, delayed.Cause = "piet@klant.example", "", spool.NotifyDelayed, spool.FailRemote
	delayed.Reply = reply(451, mail.Status{4, 3, 2}, "come back later")
	cases := map[string]spool.PendingDSN{
		"remote":   pendingDSN(),
		"policy":   pendingDSN(withCause(spool.NotifyFailed, spool.FailRemote, reply(554, mail.Status{5, 7, 1}, "we do not like you\nsee https://example.com/why"), "mail.klant.example")),
		"quota":    pendingDSN(withCause(spool.NotifyFailed, spool.FailQuota, reply(552, mail.Status{5, 2, 2}, "the mailbox is full"), "")),
		"expired":  pendingDSN(withCause(spool.NotifyFailed, spool.FailExpired, reply(0, mail.Status{}, "connect to mail.klant.example: connection refused"), "")),
		"operator": pendingDSN(withCause(spool.NotifyFailed, spool.FailOperator, mail.Reply{}, "")),
		"account":  pendingDSN(withCause(spool.NotifyFailed, spool.FailAccount, reply(550, mail.Status{5, 1, 1}, "the account no longer exists"), "")),
		"delayed":  pendingDSN(withCause(spool.NotifyDelayed, spool.FailRemote, reply(450, mail.Status{4, 2, 0}, "greylisted"), "mail.klant.example"), func(dsn *spool.PendingDSN) { dsn.To[0].RetryUntil = noon.Add(5 * 24 * time.Hour) }),
		"relayed":  pendingDSN(withCause(spool.NotifyRelayed, spool.FailRelayed, reply(250, mail.Status{2, 0, 0}, "ok"), "mail.klant.example")),
		"full":     pendingDSN(func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnFull }),
		"mixed":    pendingDSN(func(dsn *spool.PendingDSN) { dsn.To = append(dsn.To, delayed, pendingDSN().To[0]) }),
		"utf8": pendingDSN(func(dsn *spool.PendingDSN) {
			dsn.UTF8, dsn.From, dsn.To[0].Address, dsn.To[0].Original = true, "élise@exemple.example", "józef@klant.example", "utf-8;józef@klant.example"
		}),
	}
	for name, dsn := range cases {
		for _, l := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
			t.Run(name+"."+string(l), func(t *testing.T) {
				opt := testOptions()
				opt.Locale = l
				n, err := Compose(dsn, strings.NewReader(original), opt)
				if err != nil {
					t.Fatal(err)
				}
				mustBeWellFormed(t, &dsn, n)
				checkGolden(t, name+"."+string(l)+".eml", n.Body)
			})
		}
	}
}

// A forward's destination can be ASCII while the original recipient is not. The DSN then has a 7-bit status part.
func TestNonASCIIOriginalRecipientHasTheTypeUTF8(t *testing.T) {
	for _, original := range []string{"utf-8;józef@klant.example", "rfc822;józef@klant.example"} {
		for final, want := range map[mail.Address]string{
			"jansen@klant.example": "Original-Recipient: utf-8;j\\x{F3}zef@klant.example\r\nFinal-Recipient: rfc822;jansen@klant.example\r\n",
			"józef@klant.example":  "Original-Recipient: utf-8;józef@klant.example\r\nFinal-Recipient: utf-8;józef@klant.example\r\n",
		} {
			dsn := pendingDSN()
			dsn.To[0].Address = final
			dsn.To[0].Original = original
			if got := string(statusPart(&dsn, "mx.example.net").Content); !strings.Contains(got, want) {
				t.Errorf("ORCPT %s: got\n%s\nwant\n%s", original, got, want)
			}
		}
	}
}

func checkGolden(t *testing.T, name string, got []byte) {
	t.Helper()
	file := filepath.Join("testdata", name)
	got = bytes.ReplaceAll(got, []byte("\r\n"), []byte("\n")) // for readable diffs; mustBeWellFormed checks line endings
	if *update {
		if err := os.WriteFile(file, got, 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("%s differs (regenerate it with -update and review the diff):\n%s", file, got)
	}
}

func TestRETDecidesWhatIsReturned(t *testing.T) {
	long := strings.Repeat("x", 999)
	for _, c := range []struct {
		name     string
		change   func(*spool.PendingDSN)
		original string
		max      int64
		want     string // media type of the third part
	}{
		{"not asked", func(*spool.PendingDSN) {}, original, 1 << 20, "text/rfc822-headers"},
		{"headers", func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnHeaders }, original, 1 << 20, "text/rfc822-headers"},
		{"full", func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnFull }, original, 1 << 20, "message/rfc822"},
		{"exactly as large as allowed", func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnFull }, original, int64(len(original)), "message/rfc822"},
		{"a byte too large", func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnFull }, original, int64(len(original)) - 1, "text/rfc822-headers"},
		{"larger than its row says", func(dsn *spool.PendingDSN) { dsn.Return, dsn.Size = mail.ReturnFull, 1 }, original, 100, "text/rfc822-headers"},
		{"a full account", func(dsn *spool.PendingDSN) { dsn.Return, dsn.To[0].Cause = mail.ReturnFull, spool.FailQuota }, original, 1 << 20, "text/rfc822-headers"},
		{"a delay", func(dsn *spool.PendingDSN) { dsn.Return, dsn.To[0].Action = mail.ReturnFull, spool.NotifyDelayed }, original, 1 << 20, "text/rfc822-headers"},
		{"an over-long line", func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnFull }, "Subject: a\r\n\r\n" + long + "\r\n", 1 << 20, "text/rfc822-headers"},
		{"a bare CR", func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnFull }, "Subject: a\r\n\r\na\rb\r\n", 1 << 20, "text/rfc822-headers"},
		{"international headers", func(dsn *spool.PendingDSN) { dsn.UTF8 = true }, "Subject: été\r\n\r\n", 1 << 20, "message/global-headers"},
		{"an international message", func(dsn *spool.PendingDSN) { dsn.UTF8, dsn.Return = true, mail.ReturnFull }, "Subject: été\r\n\r\nx\r\n", 1 << 20, "message/global"},
		{"illegal 8-bit headers", func(*spool.PendingDSN) {}, "Subject: \xe9t\xe9\r\n\r\n", 1 << 20, "text/rfc822-headers"},
		{"an 8-bit body", func(dsn *spool.PendingDSN) { dsn.Return = mail.ReturnFull }, "Subject: a\r\n\r\n\xe9t\xe9\r\n", 1 << 20, "message/rfc822"},
		{"nothing", func(*spool.PendingDSN) {}, "", 1 << 20, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			dsn := pendingDSN(c.change)
			opt := testOptions()
			opt.MaxReturn = c.max
			n, err := Compose(dsn, strings.NewReader(c.original), opt)
			if err != nil {
				t.Fatal(err)
			}
			parts := mustBeWellFormed(t, &dsn, n)
			got := ""
			if len(parts) == 3 {
				got = parts[2].mediaType
			}
			if got != c.want {
				t.Errorf("returned %q, want %q", got, c.want)
			}
			if got == "message/rfc822" && string(parts[2].content) != c.original {
				t.Errorf("the message came back changed: %q", parts[2].content)
			}
		})
	}
}

// A DSN refers to the original's Message-ID, so that mail clients can thread them.
func TestANotificationNamesItsMessage(t *testing.T) {
	for header, want := range map[string]string{
		"Subject: s\r\nMESSAGE-ID:\r\n <a.b$1@pc>\r\n": "<a.b$1@pc>",
		"Message-Id: <1@pc> (a comment)\r\n":           "<1@pc>",
		"Message-ID: 1@pc\r\n":                         "",
		"Message-ID: <a b@pc>\r\n":                     "",
		"Message-ID: <\u00e9@pc>\r\n":                  "",
		"Message-ID:\r\nX: <1@pc>\r\n":                 "",
		"X-Message-ID: <1@pc>\r\n":                     "",
	} {
		for _, whole := range []bool{false, true} {
			dsn := pendingDSN(func(dsn *spool.PendingDSN) {
				if whole {
					dsn.Return = mail.ReturnFull
				}
			})
			n, err := Compose(dsn, strings.NewReader(header+"\r\nMessage-ID: <text@pc>\r\n"), testOptions())
			if err != nil {
				t.Fatal(err)
			}
			mustBeWellFormed(t, &dsn, n)
			m, _ := netmail.ReadMessage(bytes.NewReader(n.Body))
			if m.Header.Get("In-Reply-To") != want || m.Header.Get("References") != want {
				t.Errorf("%q: In-Reply-To %q, References %q", header, m.Header.Get("In-Reply-To"), m.Header.Get("References"))
			}
		}
	}
}

func TestHeadersAreCutAtAWholeLine(t *testing.T) {
	var b strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&b, "X-%04d: %s\r\n", i, strings.Repeat("y", 60))
	}
	dsn := pendingDSN()
	n, err := Compose(dsn, strings.NewReader(b.String()), testOptions())
	if err != nil {
		t.Fatal(err)
	}
	attached := mustBeWellFormed(t, &dsn, n)[2].content
	if len(attached) > maxHeaderBytes || len(attached) < maxHeaderBytes-100 || !strings.HasSuffix(string(attached), "y\r\n") {
		t.Errorf("%d bytes came back, the end is %q", len(attached), attached[len(attached)-80:])
	}
}

func TestStatusFitsTheAction(t *testing.T) {
	for _, c := range []struct {
		action spool.NotifyAction
		cause  spool.FailCause
		status mail.Status
		want   string
	}{
		{spool.NotifyFailed, spool.FailRemote, mail.Status{5, 1, 1}, "5.1.1"},
		{spool.NotifyFailed, spool.FailRemote, mail.Status{}, "5.0.0"},
		{spool.NotifyFailed, spool.FailRemote, mail.Status{2, 0, 0}, "5.0.0"},
		{spool.NotifyFailed, spool.FailQuota, mail.Status{}, "5.2.2"},
		{spool.NotifyFailed, spool.FailExpired, mail.Status{4, 4, 1}, "4.4.1"},
		{spool.NotifyFailed, spool.FailExpired, mail.Status{}, "4.4.7"},
		{spool.NotifyFailed, spool.FailRemote, mail.Status{4, 4, 1}, "5.0.0"},
		{spool.NotifyFailed, spool.FailOperator, mail.Status{}, "5.3.0"},
		{spool.NotifyFailed, spool.FailAccount, mail.Status{}, "5.2.1"},
		{spool.NotifyDelayed, spool.FailRemote, mail.Status{4, 2, 0}, "4.2.0"},
		{spool.NotifyDelayed, spool.FailRemote, mail.Status{5, 2, 0}, "4.4.7"},
		{spool.NotifyRelayed, spool.FailRelayed, mail.Status{2, 0, 0}, "2.1.9"},
	} {
		got := statusOf(spool.DSNRecipient{Action: c.action, Cause: c.cause, Reply: mail.Reply{Status: c.status}})
		if got.String() != c.want {
			t.Errorf("action %d cause %d said %s: %s, want %s", c.action, c.cause, c.status, got, c.want)
		}
	}
}

func TestWhatCannotBeReportedIsAnError(t *testing.T) {
	broken := errors.New("disk on fire")
	for name, c := range map[string]struct {
		arg spool.PendingDSN
		opt func(*Options)
	}{
		"null sender":  {pendingDSN(func(arg *spool.PendingDSN) { arg.From = mail.Null }), nil},
		"no address":   {pendingDSN(func(arg *spool.PendingDSN) { arg.From = "a\r\nBcc: x@y" }), nil},
		"no recipient": {pendingDSN(func(arg *spool.PendingDSN) { arg.To = nil }), nil},
		"no host name": {pendingDSN(), func(arg *Options) { arg.Hostname = "" }},
	} {
		opt := testOptions()
		if c.opt != nil {
			c.opt(&opt)
		}
		if n, err := Compose(c.arg, nil, opt); err == nil {
			t.Errorf("%s: no error, but\n%s", name, n.Body)
		}
	}
	_, err := Compose(pendingDSN(), io.MultiReader(strings.NewReader("A: b\r\n"), errReader{broken}), testOptions())
	if !errors.Is(err, errOriginal) || !errors.Is(err, broken) {
		t.Errorf("a failing disk gives %v", err)
	}
}

type errReader struct{ err error }

func (f errReader) Read([]byte) (int, error) { return 0, f.err }

func FuzzCompose(f *testing.F) {
	f.Add("550 no\r\nSubject: x", "a@b.example", "e@f.example", "rfc822;x", "id", "host", original, uint8(0xff), 550)
	f.Add("\xff\u2028\x00--dsn4f1x\r\n", "\"a b\"@b", "é@f", "utf-8;é", "\r\n\r\n", "\t", "--dsn4f1x--\r\n\r\n--dsn4f1x", uint8(7), 0)
	f.Add(strings.Repeat("w", 3000), strings.Repeat("é", 600), "e@f", strings.Repeat("a", 999)+";"+strings.Repeat("\n", 999), "", "", "A: b\r\n\tc\r\n\r\n", uint8(64), 0)
	f.Fuzz(func(t *testing.T, text, addr, from, orcpt, envid, remote, orig string, bits uint8, code int) {
		dsn := pendingDSN(func(dsn *spool.PendingDSN) {
			dsn.From, dsn.EnvID, dsn.UTF8 = mail.Address(from), envid, bits&1 != 0
			dsn.Return, dsn.Size = mail.Return(bits>>1&3), int64(len(orig))
			r := &dsn.To[0]
			r.Address, r.Original, r.Remote = mail.Address(addr), orcpt, remote
			r.Action, r.Cause = spool.NotifyAction(bits>>3&3), spool.FailCause(bits>>5)
			r.Reply = reply(code, mail.Status{bits >> 5, bits >> 4, bits}, text)
			dsn.To = append(dsn.To, *r)
		})
		opt := testOptions()
		if bits&4 != 0 {
			opt.Locale = mailgen.Dutch
		}
		n, err := Compose(dsn, strings.NewReader(orig), opt)
		if err != nil {
			if _, bad := mail.ParseAddress(from); bad == nil {
				t.Fatalf("a usable sender %q gives %v", from, err)
			}
			return
		}
		mustBeWellFormed(t, &dsn, n)
	})
}

type parsedPart struct {
	mediaType string
	content   []byte
}

var (
	topHeaders    = []string{"From", "To", "Subject", "Date", "Message-Id", "In-Reply-To", "References", "Auto-Submitted", "Mime-Version", "Content-Type", "Content-Transfer-Encoding"}
	messageFields = []string{"Reporting-Mta", "Original-Envelope-Id", "Arrival-Date", "X-Bsmtpd-Queue-Id"}
	rcptFields    = []string{"Original-Recipient", "Final-Recipient", "Action", "Status", "Remote-Mta", "Diagnostic-Code", "Last-Attempt-Date", "Will-Retry-Until"}
)

// mustBeWellFormed parses and validates a DSN as a receiver would, and returns its parts.
func mustBeWellFormed(t *testing.T, dsn *spool.PendingDSN, n Notice) []parsedPart {
	t.Helper()
	if !mailgen.HasValidLines(n.Body) {
		t.Fatalf("a line is too long, or not ended by CRLF: %q", n.Body)
	}
	head, _, _ := bytes.Cut(n.Body, []byte("\r\n\r\n"))
	if n.UTF8 != !mail.IsASCII(head) || n.EightBit != !mail.IsASCII(n.Body[len(head):]) {
		t.Errorf("the envelope would say UTF8 %v, 8bit %v", n.UTF8, n.EightBit)
	}
	m, err := netmail.ReadMessage(bytes.NewReader(n.Body))
	if err != nil {
		t.Fatalf("%v in %q", err, n.Body)
	}
	checkHeaders(t, textproto.MIMEHeader(m.Header), topHeaders, []string{"From", "To", "Subject", "Date", "Message-Id", "Auto-Submitted"})
	if got := m.Header.Get("To"); got != "<"+dsn.From.Wire()+">" {
		t.Errorf("To is %q", got)
	}
	kind, params, err := mime.ParseMediaType(m.Header.Get("Content-Type"))
	if err != nil || kind != "multipart/report" || params["report-type"] != "delivery-status" {
		t.Fatalf("content type %q %v %v", kind, params, err)
	}
	r := multipart.NewReader(m.Body, params["boundary"])
	var parts []parsedPart
	for {
		p, err := r.NextRawPart()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatalf("part %d: %v in %q", len(parts)+1, err, n.Body)
		}
		b, err := io.ReadAll(p)
		if err != nil {
			t.Fatal(err)
		}
		kind, _, err := mime.ParseMediaType(p.Header.Get("Content-Type"))
		if err != nil {
			t.Fatal(err)
		}
		if enc := p.Header.Get("Content-Transfer-Encoding"); (enc == "7bit" || enc == "quoted-printable") && !mail.IsASCII(b) {
			t.Errorf("8-bit bytes in part %d, encoding %q", len(parts)+1, enc)
		}
		parts = append(parts, parsedPart{kind, b})
	}
	if len(parts) < 2 || len(parts) > 3 || parts[0].mediaType != "text/plain" ||
		!strings.HasSuffix(parts[1].mediaType, "delivery-status") {
		t.Fatalf("%d parts: %q", len(parts), n.Body)
	}
	statusMustBeWellFormed(t, dsn, parts[1].content)
	return parts
}

func statusMustBeWellFormed(t *testing.T, dsn *spool.PendingDSN, b []byte) {
	t.Helper()
	if !utf8.Valid(b) {
		t.Errorf("the status part is not UTF-8: %q", b)
	}
	groups := 0
	for group := range bytes.SplitSeq(b, []byte("\r\n\r\n")) {
		h, err := textproto.NewReader(bufio.NewReader(bytes.NewReader(append(bytes.Clone(group), "\r\n\r\n"...)))).ReadMIMEHeader()
		if err != nil {
			t.Fatalf("%v in %q", err, b)
		}
		if groups == 0 {
			checkHeaders(t, h, messageFields, []string{"Reporting-Mta"})
		} else {
			checkHeaders(t, h, rcptFields, []string{"Final-Recipient", "Action", "Status"})
			r := dsn.To[groups-1]
			if _, err := mail.ParseAddress(string(r.Address)); err == nil && !strings.ContainsAny(string(r.Address), "\" ") &&
				mailgen.Printable(string(r.Address), true) == string(r.Address) && !strings.HasSuffix(h.Get("Final-Recipient"), ";"+string(r.Address)) {
				t.Errorf("final recipient %q is %q", r.Address, h.Get("Final-Recipient"))
			}
		}
		groups++
	}
	if groups != 1+len(dsn.To) {
		t.Errorf("%d groups for %d recipients: %q", groups, len(dsn.To), b)
	}
}

func checkHeaders(t *testing.T, h textproto.MIMEHeader, allowed, required []string) {
	t.Helper()
	for k, v := range h {
		if !slices.Contains(allowed, k) || len(v) != 1 {
			t.Errorf("field %s: %q", k, v)
		}
	}
	for _, k := range required {
		if h.Get(k) == "" {
			t.Errorf("no field %s in %q", k, h)
		}
	}
}

func TestUnknownUserGetsAdviceOnTheAddress(t *testing.T) {
	for status, want := range map[mail.Status]string{{5, 4, 1}: "address", {5, 7, 1}: "policy"} {
		r := pendingDSN().To[0]
		r.Reply = mail.Reply{Code: 550, Status: status, Text: "Recipient address rejected: Access denied"}
		if got := adviceName(r); got != want {
			t.Errorf("%s gets the advice %q, want %q", r.Reply, got, want)
		}
	}
}
