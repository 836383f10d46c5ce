package notice

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"mime"
	"mime/quotedprintable"
	"net/mail"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/metric"
	ours "bsmtpd/mail"
	"bsmtpd/spool"
)

// digestFixture simulates the quarantine of the account jansen on a two-node cluster.
type digestFixture struct {
	*testing.T
	mu           sync.Mutex // held by the test, except while time passes
	nodes        [2]*Digester
	isLeader     [2]*atomic.Bool
	quarantined  []spool.Message
	bodies       map[ours.ID]string
	position     spool.DigestPosition
	disabled     bool
	noRecipient  bool
	providerOnly bool // only the provider may release mail
	locale       mailgen.Locale
	commitErr    error // if not nil, commits fail with it
	loseReply    bool  // commits succeed but return an error
	digests      []string
	trash        []spool.TrashEntry
	log          bytes.Buffer
}

func (f *digestFixture) Queues(after spool.QueueName, _ *error) iter.Seq[spool.Queue] {
	f.mu.Lock()
	n := int64(len(f.quarantined))
	f.mu.Unlock()
	return func(yield func(spool.Queue) bool) {
		if after == "quarantine/" {
			_ = yield(spool.Queue{Name: "quarantine/empty"}) && yield(spool.Queue{Name: "quarantine/jansen", Messages: n}) && yield(spool.Queue{Name: "zoo"})
		}
	}
}

func (f *digestFixture) Messages(q spool.QueueName, after ours.ID, _ *error) iter.Seq[spool.Message] {
	f.mu.Lock()
	messages := f.quarantined
	f.mu.Unlock()
	return func(yield func(spool.Message) bool) {
		for _, m := range messages {
			if q == "quarantine/jansen" && m.ID > after && !yield(m) {
				return
			}
		}
	}
}

func (f *digestFixture) DigestPosition(spool.QueueName) (spool.DigestPosition, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.position, nil
}

func (f *digestFixture) Open(m *spool.Message) (io.ReadCloser, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.bodies[m.ID] == "a bomb" {
		panic("a bug in the reading of messages")
	}
	if text, ok := f.bodies[m.ID]; ok {
		return io.NopCloser(strings.NewReader(m.PrependHeaders + text)), nil
	}
	return nil, ours.Fail(ours.Broken, "the text is damaged")
}

// commit simulates the spool.Digest command.
func (f *digestFixture) commit(_ context.Context, d spool.Digest, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.commitErr != nil {
		return spool.EnqueueResult{}, f.commitErr
	}
	if d.After != f.position.UpTo {
		return spool.EnqueueResult{}, ours.Fail(ours.NotFound, "told before")
	}
	f.position = spool.DigestPosition{UpTo: d.UpTo, At: ours.At(time.Now())}
	if len(notice.Targets) == 0 {
		return spool.EnqueueResult{}, nil
	}
	f.digests = append(f.digests, string(body))
	if f.loseReply {
		return spool.EnqueueResult{}, ours.Fail(ours.Unavailable, "the leader has gone")
	}
	return spool.EnqueueResult{ID: 1}, nil
}

// startNode starts node i with a new Digester, as after a crash.
func (f *digestFixture) startNode(ctx context.Context, i int) {
	f.isLeader[i] = new(atomic.Bool)
	f.nodes[i] = NewDigester(DigesterDeps{Hostname: "mx.example.net", RemoteBodies: localBodies{}, Spool: f, Commit: f.commit, Now: func() ours.Time { return ours.At(time.Now()) },
		Zone: time.UTC, Log: slog.New(slog.NewTextHandler(&f.log, nil)), Metrics: metric.New(),
		Operator: operatorIs("help@provider.example"), IsLeader: f.isLeader[i].Load,
		UserAddress: noUserAddress,
		ReleaseRestriction: func(m *spool.Message) (policy.Restriction, error) {
			if f.providerOnly || strings.Contains(m.PrependHeaders, "apart=virus") {
				return policy.RestrictedToProvider, nil
			}
			return policy.Unrestricted, nil
		},
		IsPrivate: func(m *spool.Message, _ Recipients) bool { return m.To[0].Address == "private@provider.example" },
		Enabled: func(ours.Login) (bool, error) {
			f.mu.Lock()
			defer f.mu.Unlock()
			return !f.disabled, nil
		},
		Recipients: func(ours.Login) Recipients {
			f.mu.Lock()
			defer f.mu.Unlock()
			if f.noRecipient {
				return Recipients{}
			}
			return Recipients{Locale: f.locale, To: []spool.Target{{Queue: "mailbox/jansen", To: []ours.Recipient{{Address: "jansen@provider.example"}}}}}
		}})
	f.nodes[i].SetTime(7 * time.Hour)
	go f.nodes[i].Run(ctx)
}

func (f *digestFixture) setLeader(i int) {
	f.isLeader[1-i].Store(false)
	f.isLeader[i].Store(true)
}

// quarantine puts a message into the quarantine.
func (f *digestFixture) quarantine(category policy.Category, reason, text string) ours.ID {
	id := ours.NewID(uint64(len(f.quarantined)+1), 0)
	line := policy.Summary{Verdict: policy.Quarantine, Category: category, Reason: reason}.Header(policy.Key{Secret: bytes.Repeat([]byte("k"), policy.MinSecretBytes)}, policy.MessageIdentity{})
	now := ours.At(time.Now())
	f.quarantined = append(f.quarantined, spool.Message{ID: id, Queue: "quarantine/jansen", From: "bounce@bulk.example", To: []spool.Recipient{{Address: "info@jansen.example"}},
		Arrived: now, Expires: now.Add(30 * 24 * time.Hour), PrependHeaders: line})
	f.bodies[id] = text
	return id
}

// advanceTo advances the clock to the next occurrence of a time of day.
func (f *digestFixture) advanceTo(clock string) {
	t, _ := time.Parse("15:04", clock)
	now := time.Now().UTC()
	next := time.Date(now.Year(), now.Month(), now.Day(), t.Hour(), t.Minute(), 0, 0, time.UTC)
	if !next.After(now) {
		next = next.AddDate(0, 0, 1)
	}
	f.mu.Unlock()
	time.Sleep(time.Until(next))
	synctest.Wait()
	f.mu.Lock()
}

func (f *digestFixture) wantDigests(n int, when string) {
	f.Helper()
	if len(f.digests) != n {
		f.Fatalf("%s: %d digests, want %d\n%s", when, len(f.digests), n, &f.log)
	}
}

// pendingAge returns node i's metric for the age of the oldest unreported message, in seconds.
func (f *digestFixture) pendingAge(i int) float64 {
	f.Helper()
	all, err := f.nodes[i].Metrics.Gatherer().Gather()
	if err != nil || len(all) != 1 || all[0].GetName() != "bsmtpd_quarantine_digest_lag_seconds" {
		f.Fatal(all, err)
	}
	return all[0].GetMetric()[0].GetGauge().GetValue()
}

// readDigest returns the decoded subject and body of digest i.
func (f *digestFixture) readDigest(i int) (subject, text string) {
	f.Helper()
	m, err := mail.ReadMessage(strings.NewReader(f.digests[i]))
	if err != nil {
		f.Fatal(err)
	}
	var body io.Reader = m.Body
	if m.Header.Get("Content-Transfer-Encoding") == "quoted-printable" {
		body = quotedprintable.NewReader(body)
	}
	all, err := io.ReadAll(body)
	if err != nil {
		f.Fatal(err)
	}
	subject, err = new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	if err != nil || m.Header.Get("Auto-Submitted") != "auto-generated" {
		f.Fatal(m.Header, err)
	}
	return subject, string(all)
}

func withDigester(t *testing.T, fn func(ctx context.Context, f *digestFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &digestFixture{T: t, bodies: map[ours.ID]string{}}
		ctx, cancel := context.WithCancel(t.Context())
		f.mu.Lock()
		defer f.mu.Unlock()
		f.startNode(ctx, 0)
		f.startNode(ctx, 1)
		f.setLeader(0)
		fn(ctx, f)
		cancel()
		synctest.Wait()
	})
}

const invoice = "From: \"Piet de Vries\" <piet@friend.example>\r\nSubject: Invoice 7\r\n\r\nDear Jansen,\r\nplease find it on https://friend.example/7\r\n"

// Each morning's digest covers the mail quarantined since the previous one. No digest is sent if there is none.
func TestDigestIsSentOnceADay(t *testing.T) {
	for _, l := range []mailgen.Locale{mailgen.English, mailgen.Dutch, "fy"} {
		withDigester(t, func(_ context.Context, f *digestFixture) {
			f.locale = l
			f.advanceTo("07:30")
			f.wantDigests(0, "nothing is kept")
			f.advanceTo("09:15")
			id := f.quarantine(policy.CategorySpam, "its words (8.0)", invoice)
			f.advanceTo("06:59")
			f.wantDigests(0, "before the time of day")
			if age := f.pendingAge(1); age < 20*3600 {
				t.Errorf("pending age = %v s, want at least 20 hours", age)
			}
			f.advanceTo("07:10")
			f.wantDigests(1, "in the morning")
			if age := f.pendingAge(0); age != 0 {
				t.Errorf("pending age right after the digest = %v s, want 0", age)
			}
			f.quarantine(policy.CategorySpam, "", invoice)
			f.advanceTo("06:59")
			f.wantDigests(1, "later that day")
			f.advanceTo("07:10")
			f.wantDigests(2, "the next morning")
			f.advanceTo("07:09")
			f.wantDigests(2, "a day without such mail")
			if age := f.pendingAge(1); age != 0 {
				t.Errorf("all digests were sent, but one is pending for %v s", age)
			}
			subject, text := f.readDigest(0)
			t.Logf("%s\n\n%s", subject, text)
			reason := "its words (8.0)" // the filter's English text, unchanged
			if l == mailgen.Dutch {
				reason = "Reden: vermoedelijk spam"
			}
			for _, want := range []string{"Invoice 7", "Piet de Vries <piet@friend.example>", "bounce@bulk.example", "info@jansen.example", reason,
				"Dear Jansen, please find it on https[:]//friend[.]example/7", id.String(), "bsmtpd quarantine release ID", "09:15", "help@provider.example"} {
				if !strings.Contains(strings.ReplaceAll(text, "[8.0]", "(8.0)"), want) && !strings.Contains(text, strings.ReplaceAll(want, "(8.0)", "'8.0'")) {
					t.Errorf("%s: the digest lacks %q", l, want)
				}
			}
			if !strings.Contains(subject, "jansen") || !strings.Contains(subject, "1") {
				t.Errorf("the subject is %q", subject)
			}
		})
	}
}

// The customer gets exactly one digest, regardless of failures around the sending time.
func TestDigestIsSentOnceDespiteFailover(t *testing.T) {
	for name, scenario := range map[string]func(ctx context.Context, f *digestFixture){
		"another leads before": func(_ context.Context, f *digestFixture) { f.setLeader(1) },
		"both believe to lead": func(_ context.Context, f *digestFixture) { f.isLeader[1].Store(true) },
		"there is no leader for a while": func(_ context.Context, f *digestFixture) {
			f.isLeader[0].Store(false)
			f.advanceTo("07:20")
			f.setLeader(1)
		},
		"there is no majority": func(_ context.Context, f *digestFixture) {
			f.commitErr = ours.Fail(ours.Unavailable, "")
			f.advanceTo("08:00")
			f.commitErr = nil
		},
		"the answer is lost": func(_ context.Context, f *digestFixture) { f.loseReply = true; f.advanceTo("07:20"); f.setLeader(1) },
		"the leader crashes before": func(ctx context.Context, f *digestFixture) {
			f.isLeader[0].Store(false)
			f.startNode(ctx, 0)
			f.setLeader(0)
		},
		"the leader crashes behind it": func(ctx context.Context, f *digestFixture) {
			f.advanceTo("07:06")
			f.isLeader[0].Store(false)
			f.startNode(ctx, 0)
			f.setLeader(0)
		},
		"another leads behind it": func(_ context.Context, f *digestFixture) { f.advanceTo("07:06"); f.setLeader(1) },
		"all are down from six to eight": func(_ context.Context, f *digestFixture) {
			f.isLeader[0].Store(false)
			f.advanceTo("08:00")
			f.setLeader(0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withDigester(t, func(ctx context.Context, f *digestFixture) {
				f.quarantine(policy.CategorySpam, "", invoice)
				f.advanceTo("06:59")
				scenario(ctx, f)
				f.advanceTo("06:50")
				f.wantDigests(1, name)
			})
		})
	}
}

// The test quarantines 10,000 messages in one night, including some viruses.
func TestDigestOfManyMessagesIsShort(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		for i := range 10_000 {
			category := policy.CategorySpam
			if i%1000 == 3 {
				category = policy.CategoryVirus
			}
			f.quarantine(category, "", fmt.Sprintf("Subject: number %d.\r\n\r\n%s", i, strings.Repeat("buy ", 1000)))
		}
		f.advanceTo("07:10")
		f.wantDigests(1, "in the morning")
		_, text := f.readDigest(0)
		if len(f.digests[0]) > 30_000 || strings.Count(text, "\r\n* ") != 10+maxDigestItems || !strings.Contains(text, "and 9970 more") {
			t.Errorf("%d bytes about %d messages:\n%s", len(f.digests[0]), strings.Count(text, "\r\n* "), text)
		}
		at := -1
		for _, want := range []string{"CAUTION (10)", "number 9003.", "number 8003.", "number 3.", "SPAM (9990)", "number 9999.", "number 9998.", "number 9980."} {
			if i := strings.Index(text, want); i <= at {
				t.Errorf("%q is missing or out of order", want)
			} else {
				at = i
			}
		}
		if f.position.UpTo != f.quarantined[9999].ID {
			t.Errorf("the digest covers messages up to %s", f.position.UpTo)
		}
	})
}

// A customer who has opted out gets no digest. If there is no recipient, the messages must not be marked as
// reported.
func TestNoDigestIfDisabledOrWithoutRecipient(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.disabled = true
		f.quarantine(policy.CategorySpam, "", invoice)
		f.advanceTo("07:10")
		f.wantDigests(0, "the customer opted out")
		if age := f.pendingAge(0); age != 0 {
			t.Errorf("pending age = %v s, want 0", age)
		}
		f.disabled, f.noRecipient = false, true
		f.advanceTo("07:10")
		f.wantDigests(0, "the customer has no address")
		if age := f.pendingAge(0); age < 24*3600 || !strings.Contains(f.log.String(), "set a contact address for the account") {
			t.Errorf("the missing address is not reported: pending age %v s\n%s", age, &f.log)
		}
		f.noRecipient = false
		delete(f.bodies, f.quarantined[0].ID) // simulate a damaged body
		f.advanceTo("07:20")
		f.wantDigests(1, "the customer has an address again")
	})
}

// linkRE matches text that mail clients turn into a link: a dotted name, a URL scheme or an IPv4 address.
var linkRE = regexp.MustCompile(`://|[\pL\pN_-][.。．｡][\pL]|\d\.\d+\.\d+\.\d`)

// Untrusted text must stay on one line and contain no links or hidden characters.
func TestUntrustedTextIsDefanged(t *testing.T) {
	for in, want := range map[string]string{
		"Now only 3.50 at www.evil.example!":                 "Now only 3.50 at www[.]evil[.]example!",
		"see http://192.0.2.1/x":                             "see http[:]//192[.]0[.]2[.]1/x",
		"a\r\nBcc: all@world.example\x00\x1b[31m":            "a Bcc: all@world[.]example[31m",
		"abc\u202egnp.exe":                                   "abcgnp[.]exe",
		"pre\u200c\u00a0\u034f \u034f \u200bheader":          "pre header",
		"\u043f\u0440\u0438\u0432\u0435\u0442 ｅｖｉｌ．ｃｏｍ \xff": "привет ｅｖｉｌ[.]ｃｏｍ",
		strings.Repeat("é", 200):                             strings.Repeat("é", 100) + "…",
		"":                                                   "",
	} {
		if got := defang(in, maxPreviewBytes); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.quarantine(policy.CategoryUnscanned, "its structure) cannot\r\nbe read: {id} www.evil.example", "From: www.evil.example/x@evil.example, \"https://evil.example\" <a@b.example>\r\n"+
			"Subject: =?utf-8?q?a=0D=0ABcc:_x=0D=0A=0D=0A{account}_https://evil.example?=\r\nContent-Type: text/html\r\n\r\n<a href='https://evil.example'>Click</a><p hidden>no</p> evil.example")
		f.quarantine(policy.CategorySpam, "", "no header at all \x00\xff")
		f.quarantine(policy.CategorySpam, "", "Content-Type: multipart/mixed; boundary=abc\r\n\r\nThe boundary never comes.")
		f.quarantine(policy.CategorySpam, "", "")
		f.advanceTo("07:10")
		f.wantDigests(1, "in the morning")
		_, text := f.readDigest(0)
		for line := range strings.Lines(text) {
			if _, value, ok := strings.Cut(line, ": "); ok && linkRE.MatchString(value) && !strings.Contains(value, "@") {
				t.Errorf("this can be clicked: %q", line)
			}
		}
		for _, want := range []string{"{account} https[:]//evil[.]example", "{id}", "Preview: Click", "Preview: The boundary never comes.", "(no subject)"} {
			if !strings.Contains(text, want) {
				t.Errorf("the digest lacks %q:\n%s", want, text)
			}
		}
	})
}

func FuzzDefang(f *testing.F) {
	for _, s := range []string{"a.b", "http://x", "1.2.3.4", "a\u200b.b", "a.\u0301b", "x。y", "\xff.\xfe", "..a..b"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got := defang(s, maxPreviewBytes)
		if len(got) > maxPreviewBytes+len("…") || !utf8.ValidString(got) || strings.ContainsAny(got, "\r\n\x00\x1b\u202e\u200b") || linkRE.MatchString(got) {
			t.Errorf("%q became %q", s, got)
		}
	})
}

// Digests follow local wall clock time across daylight saving changes.
func TestDigestTimeFollowsDaylightSaving(t *testing.T) {
	zone, err := time.LoadLocation("Europe/Amsterdam")
	if err != nil {
		t.Skip("this computer has no time zones: ", err)
	}
	for _, tc := range [][2]string{{"2026-03-29 06:59", "2026-03-28 07:00"}, {"2026-03-29 07:00", "2026-03-29 07:00"}, {"2026-10-25 12:00", "2026-10-25 07:00"}, {"2026-01-01 00:10", "2025-12-31 07:00"}} {
		now, _ := time.ParseInLocation("2006-01-02 15:04", tc[0], zone)
		if got := lastOccurrence(now, 7*time.Hour).Format("2006-01-02 15:04"); got != tc[1] {
			t.Errorf("at %s it was last time %s, want %s", tc[0], got, tc[1])
		}
	}
}

// Many customers have neither a contact nor a mailbox, and warnings about them must not flood the log.
func TestMissingRecipientIsLoggedOnceADay(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.noRecipient = true
		f.advanceTo("12:00")
		f.quarantine(policy.CategorySpam, "", invoice)
		for day := 1; day <= 2; day++ {
			f.advanceTo("06:59")
			f.advanceTo("06:58")
			if n := strings.Count(f.log.String(), "no recipient for quarantine digest"); n != day {
				t.Errorf("after %d days the log says it %d times", day, n)
			}
		}
		f.noRecipient = false
		f.advanceTo("07:10")
		f.wantDigests(1, "the customer has a contact now")
	})
}

func TestMessageThatPanicsParserIsListed(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.advanceTo("12:00")
		bomb := f.quarantine(policy.CategorySpam, "its words (8.0)", "a bomb")
		f.quarantine(policy.CategorySpam, "", invoice)
		f.advanceTo("07:10")
		f.wantDigests(1, "in the morning")
		if _, text := f.readDigest(0); !strings.Contains(text, bomb.String()) || !strings.Contains(text, "Invoice 7") {
			t.Error(text)
		}
	})
}

// A customer's contact address may be external and forward all mail back to the account.
func TestQuarantinedDigestDoesNotLoop(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.advanceTo("12:00")
		f.quarantine(policy.CategorySpam, "its words (8.0)", invoice)
		f.advanceTo("07:10")
		f.wantDigests(1, "in the morning")
		for range 3 {
			f.quarantine(policy.CategorySpam, "its words (9.0)", "Received: from elsewhere\r\n"+f.digests[len(f.digests)-1])
			f.advanceTo("07:10")
		}
		f.wantDigests(1, "three mornings later")
		if age := f.pendingAge(0); age != 0 || !strings.Contains(f.log.String(), "are forwarded back") {
			t.Errorf("a digest has been pending for %v s\n%s", age, &f.log)
		}
		f.quarantine(policy.CategorySpam, "", f.digests[0])
		f.quarantine(policy.CategorySpam, "", invoice)
		f.advanceTo("07:10")
		f.wantDigests(2, "something else came, too")
	})
}

func TestMailingListDigestIsListed(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		f.advanceTo("12:00")
		f.quarantine(policy.CategorySpam, "", "Message-ID: <digest.1204.7@lists.example>\r\n"+invoice)
		f.advanceTo("07:10")
		f.wantDigests(1, "in the morning")
	})
}

func TestADigestDoesNotQuotePrivateMail(t *testing.T) {
	withDigester(t, func(_ context.Context, f *digestFixture) {
		id := f.quarantine("", ours.MarkContent("SECRET"), "From: SECRET <a@b.example>\r\nSubject: SECRET\r\n\r\nSECRET\r\n")
		f.quarantined[0].To[0].Address = "private@provider.example"
		f.quarantine("", ours.MarkContent("PUBLIC"), "Subject: PUBLIC\r\n\r\ntext\r\n")
		f.advanceTo("08:00")
		f.wantDigests(1, "in the morning")
		if _, text := f.readDigest(0); strings.Contains(text, "SECRET") || strings.Count(text, " PUBLIC") != 2 || !strings.Contains(text, id.String()) {
			f.Error(text)
		}
	})
}
