package postfix

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/host"
)

// writeFiles writes files by their names relative to a new directory, and returns the directory.
func writeFiles(t testing.TB, files map[string]string) string {
	t.Helper()
	dir := t.TempDir()
	if _, ok := files["master.cf"]; !ok {
		files["master.cf"] = ""
	}
	for name, text := range files {
		name = filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(name), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func load(t *testing.T, files map[string]string) *Config {
	t.Helper()
	c, err := Load(host.System().FS, writeFiles(t, files))
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func findings(c *Config) string {
	var b strings.Builder
	for _, f := range c.Findings() {
		fmt.Fprintf(&b, "%s: %s\n", f.Position, f.Text)
	}
	return strings.ReplaceAll(b.String(), c.dir+"/", "")
}

func TestValuesAreExpanded(t *testing.T) {
	const base = "\ufeff# comment\r\ncompatibility_level = 3.10\r\nmyhostname=mx.old.example\r\nyes = first\r\nyes = y\r\nno =\r\n"
	for value, want := range map[string]string{
		"$yes ${yes} $(yes) $$yes $unset.":                   "y y y $yes .",
		"a,\r\n  # comment\r\n\r\n\tb":                       "a, b",
		"${yes?1}${no?2}${yes:3}${no:4}":                     "14",
		"${yes?{$yes}:{b}} ${no ? {a} : {b}}":                "y b",
		"${yes?hash:${no:/a}}":                               "hash:/a",
		"${{$compatibility_level} <level {3.6} ? {a} : {b}}": "b",
		"${{$yes} == {y} ? {same}} ${{10} > {9}?more}":       "same more",
		"$mydestination":                                     "mx.old.example, localhost.old.example, localhost",
		"[$relay_domains]":                                   "[]",
	} {
		c := load(t, map[string]string{"main.cf": base + "x = " + value})
		if got := c.Value("x"); got != want || c.Err() != nil {
			t.Errorf("%q is %q (%v), want %q", value, got, c.Err(), want)
		}
	}
}

func TestErrorsNameTheLineButNotItsText(t *testing.T) {
	doubling := "x = $a40\na0 = secret\n"
	for i := 1; i <= 40; i++ {
		doubling += fmt.Sprintf("a%d = $a%d$a%[2]d\n", i, i-1)
	}
	for text, want := range map[string]string{
		"x = 1\nsecret\n":         `main.cf:2: expected NAME = VALUE`,
		"x = secret $y\ny = $x":   `main.cf:1: x: .* itself`,
		"\nx = ${secret":          `main.cf:2: x: expected text between`,
		"x = ${{a} ~ {b}?secret}": `main.cf:1: x: unknown comparison`,
		doubling:                  `exceed 4 MiB`,
	} {
		c, err := Load(host.System().FS, writeFiles(t, map[string]string{"main.cf": text}))
		if err == nil {
			c.Value("x")
			err = c.Err()
		}
		if err == nil || !regexp.MustCompile(want).MatchString(err.Error()) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.40q: %v, want %s", text, err, want)
		}
	}
}

func TestTablesAreSearchedInOrder(t *testing.T) {
	c := load(t, map[string]string{
		"main.cf": "maps = inline:{ a=1, { B = 2, 3 } }, proxy:lmdb:/etc/postfix/sub/one\n  hash:/srv/absent/two mysql:/etc/postfix/db.cf\n" +
			"  texthash:/etc/postfix/" + TakeoverTable + " static:last",
		"sub/one":      "a other\nInfo@Bücher.Example.\tx,\n\ty\n\"j d\"@example.com z\nc 1\nc 2\n",
		"two":          "d 4",
		"db.cf.export": "e\t5\ne\t6\n",
		TakeoverTable:  "f loop",
	})
	m := c.Maps("maps")
	for key, want := range map[string]string{"a": "1", "b": "2, 3", "info@xn--bcher-kva.example": "x, y", `"j d"@example.com`: "z", "c": "1", "d": "4", "e": "5,6", "f": "last"} {
		if e := m.Lookup(key); e == nil || e.Value != want {
			t.Errorf("%s is %+v, want %q", key, e, want)
		}
	}
	if got := findings(c); got != "sub/one:6: duplicate entry for c is ignored, as in Postfix; line 5 applies\n" {
		t.Error(got)
	}
}

func TestUnreadableTablesAreReported(t *testing.T) {
	c := load(t, map[string]string{
		"main.cf": "sql = inline:{a=1},\n  proxy:mysql:/etc/postfix/db.cf\nre = pcre:/etc/postfix/re\nlost = hash:/etc/postfix/lost\nldap = ldap:source\nsource_bind_pw = secret",
		"db.cf":   "password = secret",
		"re":      "# comment\nif /x/\n/^a.*@one\\.example$/ b\nendif\n",
	})
	sql, re := c.Maps("sql"), c.Maps("re")
	if !sql.Incomplete("any.example") || sql.Shadowed("a") || !sql.Shadowed("b") || !re.Incomplete("one.example") || re.Incomplete("two.example") ||
		!c.Maps("lost").Incomplete("any.example") || !c.Maps("ldap").Incomplete("any.example") {
		t.Error("wrong domains are marked as incomplete")
	}
	want := `^main.cf:2: .*mysql -NB .* > db.cf.export\nmain.cf:4: .*postmap -s hash:/etc/postfix/lost\nmain.cf:5: .*ldapsearch.*\nre:3: .*re.export\n$`
	if got := findings(c); !regexp.MustCompile(want).MatchString(got) || strings.Contains(got, "secret") {
		t.Error(got)
	}
}

func TestFilesOutsideTheDirectoryAreFoundInACopyOfEtc(t *testing.T) {
	dir := writeFiles(t, map[string]string{"etc/postfix/main.cf": "myorigin = /etc/mailname", "etc/mailname": "Old.Example\n", "etc/aliases": "root:anna\n"})
	c, err := Load(host.System().FS, dir+"/etc/postfix/")
	if err != nil {
		t.Fatal(err)
	}
	if e := c.Maps("alias_maps").Lookup("root"); c.Origin() != "old.example" || e == nil || e.Value != "anna" {
		t.Errorf("origin %q, root %+v", c.Origin(), e)
	}
}

func TestFirstItemOfListDecides(t *testing.T) {
	c := load(t, map[string]string{
		"main.cf": "list = !no.a.example a.example, /etc/postfix/more hash:/etc/postfix/table [::1]/128",
		"more":    "b.example # c.example\n  .d.example\n/etc/postfix/more\n",
		"table":   "e.example OK\ninfo@f.example OK\n",
	})
	list := c.List("list")
	var got []string
	for _, patterns := range []string{"a", "x.a a", "no.a a", "b", "c", "d", "x.d .d", "e", "f"} {
		if list.Match(strings.Fields(strings.ReplaceAll(patterns+" ", " ", ".example "))...) != nil {
			got = append(got, patterns)
		}
	}
	if want := []string{"a", "x.a a", "b", "x.d .d", "e"}; !slices.Equal(got, want) || findings(c) != "" {
		t.Errorf("%q, want %q\n%s", got, want, findings(c))
	}
}

func TestServiceOptionsOverrideMainCf(t *testing.T) {
	c := load(t, map[string]string{
		"main.cf": "a = main\nb = $a\nc = main",
		"master.cf": "one unix - - n - - smtp -v -o a=x,y\n  # comment\n  -o { c = p  q } -od=$c\n" +
			"two unix - n n - - pipe\n  flags=R argv=/bin/deliver -o a=argument\none inet n - n - - smtpd",
	})
	one := c.Transport("one")
	if got := fmt.Sprint(one.Command, one.Names(), one.Words("b"), one.Value("d"), one.Position("c").Line); got != "smtp[a c d] [x y]p  q3" {
		t.Error(got)
	}
	if c.Value("b") != "main" || c.Transport("none").Command != "" || c.Transport("relay").Command != "smtp" {
		t.Error("an option applies to main.cf, or the standard transports are wrong")
	}
	if two := c.Transport("two"); len(two.Names()) > 0 || len(two.Args) != 4 {
		t.Errorf("the options %q and the arguments %q", two.Names(), two.Args)
	}
}

func FuzzMasterCf(f *testing.F) {
	f.Add("one unix - - n - - smtp -o a=x\n  -o { c = {p} q } {\n\t-o")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := Load(host.System().FS, writeFiles(t, map[string]string{"main.cf": "", "master.cf": text}))
		if err != nil {
			return
		}
		for _, s := range c.Services() {
			for _, name := range s.Names() {
				if at := s.Position(name); at.Line < s.At.Line || at.Line > len(text) {
					t.Errorf("option %q is at %s", name, at)
				}
			}
		}
	})
}

func TestProblemsAreAcceptedByNameOrGroup(t *testing.T) {
	var r report
	r.Accept([]string{"TLS", "alias:a@example.com", "tl"})
	for name, want := range map[string]bool{"tls": true, "tls:example.com": true, "alias:A@example.com": true, "alias:b@example.com": false, "alias": false} {
		if r.Problemf(Position{}, name, "text") != want {
			t.Errorf("%s: want %t", name, want)
		}
	}
	if got := r.UnusedAcceptances(); !slices.Equal(got, []string{"tl"}) {
		t.Errorf("unused: %q", got)
	}
}

// readQueue returns the messages of a listing before its first error.
func readQueue(text string) (queue []QueuedMessage, err error) {
	for m, err := range ReadQueue(strings.NewReader(text), "queue") {
		if err != nil {
			return queue, err
		}
		queue = append(queue, m)
	}
	return queue, nil
}

const queueLine = `{"queue_name": "hold", "queue_id": "A1", "message_size": 321, "sender": "MAILER-DAEMON", "recipients": [{"address": "Anna@A.Example"}]}`

func TestQueueListing(t *testing.T) {
	q, err := readQueue(queueLine + "\r\n\r\n")
	if err != nil || len(q) != 1 || !q[0].Held || q[0].Size != 321 || !slices.Equal(q[0].Recipients, []string{"anna@a.example"}) {
		t.Errorf("%+v, %v", q, err)
	}
	if _, err := readQueue(queueLine + "\n-Queue ID- --Size--\n"); err == nil || !strings.HasPrefix(err.Error(), "queue:2: ") {
		t.Errorf("mailq output: %v", err)
	}
}

func FuzzReadQueue(f *testing.F) {
	f.Add(queueLine)
	f.Fuzz(func(t *testing.T, text string) {
		q, _ := readQueue(text)
		for _, m := range q {
			if m.Size < 0 || m.Line < 1 {
				t.Errorf("%+v", m)
			}
		}
	})
}

func FuzzSplitAddresses(f *testing.F) {
	f.Add(`A B <a@example.com>, "b \" c"@example.com (x (y) \)) |run <in # z`)
	f.Fuzz(func(t *testing.T, s string) {
		for _, word := range SplitAddresses(s) {
			if word == "" || !strings.Contains(word, `"`) && strings.ContainsAny(word, " \t,<>(") {
				t.Errorf("%q has the destination %q", s, word)
			}
		}
	})
}
