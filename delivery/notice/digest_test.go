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

// cellar is the quarantine of one account, jansen, on a cluster of two nodes.
type cellar struct {
	*testing.T
	mu      sync.Mutex // held by the test, except while time passes
	nodes   [2]*Digester
	kept    []spool.Message
	texts   map[ours.ID]string
	told    spool.DigestPosition
	off     bool
	nobody  bool
	strict  bool // his provider alone releases mail
	locale  mailgen.Locale
	down    error // of the log
	lost    bool  // the answer, not the command
	letters []string
	refused []spool.TrashEntry
	log     bytes.Buffer
}

func (c *cellar) Queues(after spool.QueueName, _ *error) iter.Seq[spool.Queue] {
	c.mu.Lock()
	n := int64(len(c.kept))
	c.mu.Unlock()
	return func(yield func(spool.Queue) bool) {
		if after == "quarantine/" {
			_ = yield(spool.Queue{Name: "quarantine/empty"}) && yield(spool.Queue{Name: "quarantine/jansen", Messages: n}) && yield(spool.Queue{Name: "zoo"})
		}
	}
}

func (c *cellar) Messages(q spool.QueueName, after ours.ID, _ *error) iter.Seq[spool.Message] {
	c.mu.Lock()
	kept := c.kept
	c.mu.Unlock()
	return func(yield func(spool.Message) bool) {
		for _, m := range kept {
			if q == "quarantine/jansen" && m.ID > after && !yield(m) {
				return
			}
		}
	}
}

func (c *cellar) DigestPosition(spool.QueueName) (spool.DigestPosition, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.told, nil
}

func (c *cellar) Open(m *spool.Message) (io.ReadCloser, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.texts[m.ID] == "a bomb" {
		panic("a bug in the reading of messages")
	}
	if text, ok := c.texts[m.ID]; ok {
		return io.NopCloser(strings.NewReader(m.PrependHeaders + text)), nil
	}
	return nil, ours.Fail(ours.Broken, "the text is damaged")
}

// digest is the command: its rules are those of spool.Digest.
func (c *cellar) digest(_ context.Context, d spool.Digest, body []byte) (spool.EnqueueResult, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.down != nil {
		return spool.EnqueueResult{}, c.down
	}
	if d.After != c.told.UpTo {
		return spool.EnqueueResult{}, ours.Fail(ours.NotFound, "told before")
	}
	c.told = spool.DigestPosition{UpTo: d.UpTo, At: ours.At(time.Now())}
	if len(d.Notice.Targets) == 0 {
		return spool.EnqueueResult{}, nil
	}
	c.letters = append(c.letters, string(body))
	if c.lost {
		return spool.EnqueueResult{}, ours.Fail(ours.Unavailable, "the leader has gone")
	}
	return spool.EnqueueResult{ID: 1}, nil
}

// begin starts a node, as after a crash.
func (c *cellar) begin(ctx context.Context, i int) {
	c.nodes[i] = NewDigester(DigesterDeps{Hostname: "mx.example.net", Spool: c, Digest: c.digest, Now: func() ours.Time { return ours.At(time.Now()) },
		Zone: time.UTC, Log: slog.New(slog.NewTextHandler(&c.log, nil)), Metrics: metric.New(), Follow: true,
		Barred: func(m *spool.Message) (policy.Restriction, error) {
			if c.strict || strings.Contains(m.PrependHeaders, "apart=virus") {
				return policy.RestrictedToProvider, nil
			}
			return policy.Unrestricted, nil
		},
		Private: func(m *spool.Message, _ People) bool { return m.To[0].Address == "private@provider.example" },
		Wants: func(ours.Login) (bool, error) {
			c.mu.Lock()
			defer c.mu.Unlock()
			return !c.off, nil
		},
		Reader: func(ours.Login) People {
			c.mu.Lock()
			defer c.mu.Unlock()
			if c.nobody {
				return People{}
			}
			return People{Locale: c.locale, To: []spool.Target{{Queue: "mailbox/jansen", To: []ours.Recipient{{Address: "jansen@provider.example"}}}}}
		}})
	c.nodes[i].SetTime(7 * time.Hour)
	c.nodes[i].SetOperator("help@provider.example")
	go c.nodes[i].Run(ctx)
}

func (c *cellar) leads(i int) {
	c.nodes[1-i].Lead(false)
	c.nodes[i].Lead(true)
}

// comes puts a message into the quarantine.
func (c *cellar) comes(apart policy.Category, why, text string) ours.ID {
	id := ours.NewID(uint64(len(c.kept)+1), 0)
	line := policy.Summary{Verdict: policy.Quarantine, Category: apart, Reason: why}.Header(policy.Key{Secret: bytes.Repeat([]byte("k"), policy.MinSecretBytes)}, policy.Identity{})
	now := ours.At(time.Now())
	c.kept = append(c.kept, spool.Message{ID: id, Queue: "quarantine/jansen", From: "bounce@bulk.example", To: []spool.Recipient{{Address: "info@jansen.example"}},
		Arrived: now, Expires: now.Add(30 * 24 * time.Hour), PrependHeaders: line})
	c.texts[id] = text
	return id
}

// until lets time pass to a time of day.
func (c *cellar) until(clock string) {
	t, _ := time.Parse("15:04", clock)
	now := time.Now().UTC()
	next := time.Date(now.Year(), now.Month(), now.Day(), t.Hour(), t.Minute(), 0, 0, time.UTC)
	if !next.After(now) {
		next = next.AddDate(0, 0, 1)
	}
	c.mu.Unlock()
	time.Sleep(time.Until(next))
	synctest.Wait()
	c.mu.Lock()
}

func (c *cellar) wantLetters(n int, when string) {
	c.Helper()
	if len(c.letters) != n {
		c.Fatalf("%s: %d letters, want %d\n%s", when, len(c.letters), n, &c.log)
	}
}

// waits is for how many seconds the oldest message waits to be told of, as a node's metric says.
func (c *cellar) waits(i int) float64 {
	c.Helper()
	all, err := c.nodes[i].d.Metrics.Gatherer().Gather()
	if err != nil || len(all) != 1 || all[0].GetName() != "bsmtpd_quarantine_untold_seconds" {
		c.Fatal(all, err)
	}
	return all[0].GetMetric()[0].GetGauge().GetValue()
}

// read gives a letter as its reader sees it.
func (c *cellar) read(i int) (subject, text string) {
	c.Helper()
	m, err := mail.ReadMessage(strings.NewReader(c.letters[i]))
	if err != nil {
		c.Fatal(err)
	}
	var body io.Reader = m.Body
	if m.Header.Get("Content-Transfer-Encoding") == "quoted-printable" {
		body = quotedprintable.NewReader(body)
	}
	all, err := io.ReadAll(body)
	if err != nil {
		c.Fatal(err)
	}
	subject, err = new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
	if err != nil || m.Header.Get("Auto-Submitted") != "auto-generated" {
		c.Fatal(m.Header, err)
	}
	return subject, string(all)
}

func cellared(t *testing.T, tell func(ctx context.Context, c *cellar)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cellar{T: t, texts: map[ours.ID]string{}}
		ctx, cancel := context.WithCancel(t.Context())
		c.mu.Lock()
		defer c.mu.Unlock()
		c.begin(ctx, 0)
		c.begin(ctx, 1)
		c.leads(0)
		tell(ctx, c)
		cancel()
		synctest.Wait()
	})
}

const invoice = "From: \"Piet de Vries\" <piet@friend.example>\r\nSubject: Invoice 7\r\n\r\nDear Jansen,\r\nplease find it on https://friend.example/7\r\n"

// A customer hears each morning of what came since the morning before, and not at all of nothing.
func TestACustomerHearsOnceADayWhatIsKeptFromHim(t *testing.T) {
	for _, l := range []mailgen.Locale{mailgen.English, mailgen.Dutch, "fy"} {
		cellared(t, func(_ context.Context, c *cellar) {
			c.locale = l
			c.until("07:30")
			c.wantLetters(0, "nothing is kept")
			c.until("09:15")
			id := c.comes(policy.CategorySpam, "its words (8.0)", invoice)
			c.until("06:59")
			c.wantLetters(0, "before the time of day")
			if age := c.waits(1); age < 20*3600 {
				t.Errorf("somebody waits to be told for %v s", age)
			}
			c.until("07:10")
			c.wantLetters(1, "in the morning")
			if age := c.waits(0); age != 0 {
				t.Errorf("he has just been told, and waits for %v s", age)
			}
			c.comes(policy.CategorySpam, "", invoice)
			c.until("06:59")
			c.wantLetters(1, "later that day")
			c.until("07:10")
			c.wantLetters(2, "the next morning")
			c.until("07:09")
			c.wantLetters(2, "a day without such mail")
			if age := c.waits(1); age != 0 {
				t.Errorf("everybody was told, and somebody waits for %v s", age)
			}
			subject, text := c.read(0)
			t.Logf("%s\n\n%s", subject, text)
			why := "its words (8.0)" // as the filter says it, in English
			if l == mailgen.Dutch {
				why = "Reden: vermoedelijk spam"
			}
			for _, want := range []string{"Invoice 7", "Piet de Vries <piet@friend.example>", "bounce@bulk.example", "info@jansen.example", why,
				"Dear Jansen, please find it on https[:]//friend[.]example/7", id.String(), "bsmtpd quarantine release ID", "09:15", "help@provider.example"} {
				if !strings.Contains(strings.ReplaceAll(text, "[8.0]", "(8.0)"), want) && !strings.Contains(text, strings.ReplaceAll(want, "(8.0)", "'8.0'")) {
					t.Errorf("%s: the letter does not say %q", l, want)
				}
			}
			if !strings.Contains(subject, "jansen") || !strings.Contains(subject, "1") {
				t.Errorf("the subject is %q", subject)
			}
		})
	}
}

// Whatever happens in the minutes in which the letter is due, the customer gets one.
func TestOneLetterAlsoOverACrashAndAnotherLeader(t *testing.T) {
	for name, happens := range map[string]func(ctx context.Context, c *cellar){
		"another leads before":     func(_ context.Context, c *cellar) { c.leads(1) },
		"both believe to lead":     func(_ context.Context, c *cellar) { c.nodes[1].Lead(true) },
		"nobody leads for a while": func(_ context.Context, c *cellar) { c.nodes[0].Lead(false); c.until("07:20"); c.leads(1) },
		"there is no majority": func(_ context.Context, c *cellar) {
			c.down = ours.Fail(ours.Unavailable, "")
			c.until("08:00")
			c.down = nil
		},
		"the answer is lost":        func(_ context.Context, c *cellar) { c.lost = true; c.until("07:20"); c.leads(1) },
		"the leader crashes before": func(ctx context.Context, c *cellar) { c.nodes[0].Lead(false); c.begin(ctx, 0); c.leads(0) },
		"the leader crashes behind it": func(ctx context.Context, c *cellar) {
			c.until("07:06")
			c.nodes[0].Lead(false)
			c.begin(ctx, 0)
			c.leads(0)
		},
		"another leads behind it":        func(_ context.Context, c *cellar) { c.until("07:06"); c.leads(1) },
		"all are down from six to eight": func(_ context.Context, c *cellar) { c.nodes[0].Lead(false); c.until("08:00"); c.leads(0) },
	} {
		t.Run(name, func(t *testing.T) {
			cellared(t, func(ctx context.Context, c *cellar) {
				c.comes(policy.CategorySpam, "", invoice)
				c.until("06:59")
				happens(ctx, c)
				c.until("06:50")
				c.wantLetters(1, name)
			})
		})
	}
}

// Ten thousand messages have come in a night, viruses among them.
func TestALetterAboutTenThousandMessagesIsShort(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		for i := range 10_000 {
			apart := policy.CategorySpam
			if i%1000 == 3 {
				apart = policy.CategoryVirus
			}
			c.comes(apart, "", fmt.Sprintf("Subject: number %d.\r\n\r\n%s", i, strings.Repeat("buy ", 1000)))
		}
		c.until("07:10")
		c.wantLetters(1, "in the morning")
		_, text := c.read(0)
		if len(c.letters[0]) > 30_000 || strings.Count(text, "\r\n* ") != 10+mostDigested || !strings.Contains(text, "and 9970 more") {
			t.Errorf("%d bytes about %d messages:\n%s", len(c.letters[0]), strings.Count(text, "\r\n* "), text)
		}
		at := -1
		for _, want := range []string{"CAUTION (10)", "number 9003.", "number 8003.", "number 3.", "SPAM (9990)", "number 9999.", "number 9998.", "number 9980."} {
			if i := strings.Index(text, want); i <= at {
				t.Errorf("%q does not stand in its place", want)
			} else {
				at = i
			}
		}
		if c.told.UpTo != c.kept[9999].ID {
			t.Errorf("told up to %s", c.told.UpTo)
		}
	})
}

// Who wants no letters gets none, and what nobody can be told is not taken for told.
func TestWhoGetsNoLetter(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		c.off = true
		c.comes(policy.CategorySpam, "", invoice)
		c.until("07:10")
		c.wantLetters(0, "he does not want to hear")
		if age := c.waits(0); age != 0 {
			t.Errorf("he waits for %v s", age)
		}
		c.off, c.nobody = false, true
		c.until("07:10")
		c.wantLetters(0, "he has no address")
		if age := c.waits(0); age < 24*3600 || !strings.Contains(c.log.String(), "set a contact address for the account") {
			t.Errorf("nobody hears of it: %v s\n%s", age, &c.log)
		}
		c.nobody = false
		delete(c.texts, c.kept[0].ID) // its text is damaged
		c.until("07:20")
		c.wantLetters(1, "he has one again")
	})
}

// link finds what programs take for one: a name with a dot in it, a scheme, or four numbers.
var link = regexp.MustCompile(`://|[\pL\pN_-][.。．｡][\pL]|\d\.\d+\.\d+\.\d`)

// What strangers write stays on its line, cannot be clicked, and hides nothing.
func TestWhatStrangersWriteIsHarmless(t *testing.T) {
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
		if got := inert(in, maxWords); got != want {
			t.Errorf("%q became %q, want %q", in, got, want)
		}
	}
	cellared(t, func(_ context.Context, c *cellar) {
		c.comes(policy.CategoryUnscanned, "its structure) cannot\r\nbe read: {id} www.evil.example", "From: www.evil.example/x@evil.example, \"https://evil.example\" <a@b.example>\r\n"+
			"Subject: =?utf-8?q?a=0D=0ABcc:_x=0D=0A=0D=0A{account}_https://evil.example?=\r\nContent-Type: text/html\r\n\r\n<a href='https://evil.example'>Click</a><p hidden>no</p> evil.example")
		c.comes(policy.CategorySpam, "", "no header at all \x00\xff")
		c.comes(policy.CategorySpam, "", "Content-Type: multipart/mixed; boundary=abc\r\n\r\nThe boundary never comes.")
		c.comes(policy.CategorySpam, "", "")
		c.until("07:10")
		c.wantLetters(1, "in the morning")
		_, text := c.read(0)
		for line := range strings.Lines(text) {
			if _, said, ok := strings.Cut(line, ": "); ok && link.MatchString(said) && !strings.Contains(said, "@") {
				t.Errorf("this can be clicked: %q", line)
			}
		}
		for _, want := range []string{"{account} https[:]//evil[.]example", "{id}", "Preview: Click", "Preview: The boundary never comes.", "(no subject)"} {
			if !strings.Contains(text, want) {
				t.Errorf("the letter does not say %q:\n%s", want, text)
			}
		}
	})
}

func FuzzInert(f *testing.F) {
	for _, s := range []string{"a.b", "http://x", "1.2.3.4", "a\u200b.b", "a.\u0301b", "x。y", "\xff.\xfe", "..a..b"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got := inert(s, maxWords)
		if len(got) > maxWords+len("…") || !utf8.ValidString(got) || strings.ContainsAny(got, "\r\n\x00\x1b\u202e\u200b") || link.MatchString(got) {
			t.Errorf("%q became %q", s, got)
		}
	})
}

// The letter leaves at the time that the clock on the wall says, also when it is put forward.
func TestTheTimeOfDayIsThatOfTheWall(t *testing.T) {
	zone, err := time.LoadLocation("Europe/Amsterdam")
	if err != nil {
		t.Skip("this computer has no time zones: ", err)
	}
	for _, c := range [][2]string{{"2026-03-29 06:59", "2026-03-28 07:00"}, {"2026-03-29 07:00", "2026-03-29 07:00"}, {"2026-10-25 12:00", "2026-10-25 07:00"}, {"2026-01-01 00:10", "2025-12-31 07:00"}} {
		now, _ := time.ParseInLocation("2006-01-02 15:04", c[0], zone)
		if got := lastAt(now, 7*time.Hour).Format("2006-01-02 15:04"); got != c[1] {
			t.Errorf("at %s it was last time %s, want %s", c[0], got, c[1])
		}
	}
}

// Many customers have neither a contact nor a mailbox here, and the log is for other things, too.
func TestWhoCannotBeToldIsNamedOnceADay(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		c.nobody = true
		c.until("12:00")
		c.comes(policy.CategorySpam, "", invoice)
		for day := 1; day <= 2; day++ {
			c.until("06:59")
			c.until("06:58")
			if n := strings.Count(c.log.String(), "no recipient for quarantine digest"); n != day {
				t.Errorf("after %d days the log says it %d times", day, n)
			}
		}
		c.nobody = false
		c.until("07:10")
		c.wantLetters(1, "he has a contact now")
	})
}

func TestAMessageThatBreaksItsReaderIsToldOfLikeOthers(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		c.until("12:00")
		bomb := c.comes(policy.CategorySpam, "its words (8.0)", "a bomb")
		c.comes(policy.CategorySpam, "", invoice)
		c.until("07:10")
		c.wantLetters(1, "in the morning")
		if _, text := c.read(0); !strings.Contains(text, bomb.String()) || !strings.Contains(text, "Invoice 7") {
			t.Error(text)
		}
	})
}

// A customer's contact may be elsewhere, and send all mail on to his address here.
func TestALetterThatComesBackIsNoReasonForAnother(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		c.until("12:00")
		c.comes(policy.CategorySpam, "its words (8.0)", invoice)
		c.until("07:10")
		c.wantLetters(1, "in the morning")
		for range 3 {
			c.comes(policy.CategorySpam, "its words (9.0)", "Received: from elsewhere\r\n"+c.letters[len(c.letters)-1])
			c.until("07:10")
		}
		c.wantLetters(1, "three mornings later")
		if age := c.waits(0); age != 0 || !strings.Contains(c.log.String(), "are forwarded back") {
			t.Errorf("somebody waits for %v s\n%s", age, &c.log)
		}
		c.comes(policy.CategorySpam, "", c.letters[0])
		c.comes(policy.CategorySpam, "", invoice)
		c.until("07:10")
		c.wantLetters(2, "something else came, too")
	})
}

func TestTheDigestOfAMailingListIsToldOfLikeOtherMail(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		c.until("12:00")
		c.comes(policy.CategorySpam, "", "Message-ID: <digest.1204.7@lists.example>\r\n"+invoice)
		c.until("07:10")
		c.wantLetters(1, "in the morning")
	})
}

func TestADigestDoesNotQuotePrivateMail(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		id := c.comes("", "", "From: SECRET <a@b.example>\r\nSubject: SECRET\r\n\r\nSECRET\r\n")
		c.kept[0].To[0].Address = "private@provider.example"
		c.comes("", "", "Subject: PUBLIC\r\n\r\ntext\r\n")
		c.until("08:00")
		c.wantLetters(1, "in the morning")
		if _, text := c.read(0); strings.Contains(text, "SECRET") || !strings.Contains(text, "PUBLIC") || !strings.Contains(text, id.String()) {
			c.Error(text)
		}
	})
}
