package strict

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

type fataler interface{ Fatalf(string, ...any) }

// compareWithModel sends input, split at the offsets in cuts, and compares the replies and stored messages with the
// model's.
func compareWithModel(t fataler, fx *fixture, input string, cuts []int) {
	fx.mu.Lock()
	fx.messages = nil
	fx.mu.Unlock()
	slices.Sort(cuts)
	var pieces []string
	at := 0
	for _, cut := range cuts {
		if cut > at && cut < len(input) {
			pieces = append(pieces, input[at:cut])
			at = cut
		}
	}
	pieces = append(pieces, input[at:])
	replies := replyCodes(fx.play(pieces...))
	m := model{cfg: &fx.cfg, in: input}
	m.run()
	if !slices.Equal(replies, m.replies) {
		t.Fatalf("%q cut at %v:\nheard %v\nwant  %v", input, cuts, replies, m.replies)
	}
	if got := fx.bodies(); !slices.Equal(got, m.stored) {
		t.Fatalf("%q cut at %v:\nkept %q\nwant %q", input, cuts, got, m.stored)
	}
	fx.mu.Lock()
	defer fx.mu.Unlock()
	if len(fx.panics) > 0 {
		t.Fatalf("%q: %v", input, fx.panics)
	}
}

var genOctets = rapid.SampledFrom([]string{"\r\n", "\r\n", "\r\n", "\r\n", ".", ".", "\r\n.\r\n", "\r", "\n", "\x00", "a", "bc", "é", "Subject: x\r\n",
	strings.Repeat("z", 60), "\r\n.", "QUIT\r\n", "RSET\r\n"})

var genClean = rapid.SampledFrom([]string{"\r\n", "\r\n", ".", "..", "\r\n.", "a", "bc", "\xff", "Subject: x\r\n", strings.Repeat("z", 10), "QUIT\r\n"})

func genText(from *rapid.Generator[string]) *rapid.Generator[string] {
	return rapid.Custom(func(t *rapid.T) string { return strings.Join(rapid.SliceOfN(from, 0, 8).Draw(t, "text"), "") })
}

// genChunk generates a BDAT command and its data. The size is occasionally wrong.
var genChunk = rapid.Custom(func(t *rapid.T) string {
	body := genText(rapid.OneOf(genClean, genClean, genOctets)).Draw(t, "chunk")
	n := len(body) + rapid.SampledFrom([]int{0, 0, 0, 0, 0, 0, 1, -1, 3}).Draw(t, "off")
	return fmt.Sprintf("BDAT %d%s\r\n%s", max(n, 0), rapid.SampledFrom([]string{"", "", " LAST", " last"}).Draw(t, "last"), body)
})

var genDialogue = rapid.Custom(func(t *rapid.T) string {
	step := rapid.OneOf(
		rapid.Just(envelope), rapid.Just(envelope), rapid.Just(hello),
		rapid.Custom(func(t *rapid.T) string {
			return envelope + "DATA\r\n" + genText(rapid.OneOf(genClean, genClean, genOctets)).Draw(t, "data") + rapid.SampledFrom([]string{"\r\n.\r\n", ".\r\n", ""}).Draw(t, "end")
		}),
		genChunk, genChunk, genChunk,
		rapid.SampledFrom([]string{"RSET\r\n", "NOOP\r\n", "DATA\r\n", "MAIL FROM:<>\r\n", "noop x\r\n", "FOO\r\n", "BDAT x\r\n", "BDAT 99999999999\r\n", "BDAT 7000000000000000000\r\n", "BDAT 18446744073709551617 LAST\r\n", "BDAT 18446744073709551617x\r\n", "re\u017fet\r\n", "RSET now\r\n", "RSET\t\r\n", "QUIT now\r\n", "BDAT 1\t\r\nx", "BDAT +1\r\n", "BDAT 5 LAST x\r\n",
			"NOOP\n", "NO\rOP\r\n", "\r\n", "NOOP \x00\r\n", "NOOP \xff\r\n", "QUIT\r\n", "NOOP " + strings.Repeat("x", 1200) + "\r\n"}),
		genOctets,
	)
	return hello + strings.Join(rapid.SliceOfN(step, 0, 10).Draw(t, "steps"), "")
})

// Replies and stored messages match the model regardless of TCP segmentation.
func TestConnAgreesWithTheModel(t *testing.T) {
	fx := newFixture(t)
	rapid.Check(t, func(t *rapid.T) {
		fx.cfg.RejectBareLineEndings = rapid.Bool().Draw(t, "refuse")
		input := genDialogue.Draw(t, "said")
		cuts := rapid.SliceOfN(rapid.IntRange(0, len(input)), 0, 12).Draw(t, "cuts")
		compareWithModel(t, fx, input, cuts)
	})
}

// A well-formed message arrives unchanged with both DATA and BDAT.
func TestCleanMessagesArriveUnchanged(t *testing.T) {
	fx := newFixture(t)
	rapid.Check(t, func(t *rapid.T) {
		body := genText(genClean).Draw(t, "body")
		var lines strings.Builder
		for line := range strings.SplitAfterSeq(body, "\r\n") {
			if strings.HasPrefix(line, ".") {
				lines.WriteByte('.')
			}
			lines.WriteString(line)
		}
		data := lines.String()
		want := body
		if !strings.HasSuffix(data, "\r\n") && data != "" {
			data, want = data+"\r\n", body+"\r\n"
		}
		var input strings.Builder
		input.WriteString(hello + envelope + "DATA\r\n" + data + ".\r\n" + envelope)
		at := 0
		for _, cut := range rapid.SliceOfN(rapid.IntRange(0, 20), 0, 6).Draw(t, "chunks") {
			end := min(at+cut, len(body))
			fmt.Fprintf(&input, "BDAT %d\r\n%s", end-at, body[at:end])
			at = end
		}
		fmt.Fprintf(&input, "BDAT %d LAST\r\n%sQUIT\r\n", len(body)-at, body[at:])
		s := input.String()
		compareWithModel(t, fx, s, rapid.SliceOfN(rapid.IntRange(0, len(s)), 0, 12).Draw(t, "cuts"))
		if got := fx.bodies(); !slices.Equal(got, []string{want, body}) {
			t.Fatalf("sent %q, kept %q", body, got)
		}
	})
}

// For any input, the stored message has no bare CR, bare LF or NUL, and keeps all other content.
func TestNormalizedMessagesAreClean(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.RejectBareLineEndings, fx.cfg.MaxLine = false, 0
	rapid.Check(t, func(t *rapid.T) {
		body := genText(genOctets).Draw(t, "body")
		s := fmt.Sprintf("%s%sBDAT %d LAST\r\n%sQUIT\r\n", hello, envelope, len(body), body)
		compareWithModel(t, fx, s, rapid.SliceOfN(rapid.IntRange(0, len(s)), 0, 12).Draw(t, "cuts"))
		got := fx.bodies()
		if len(got) != 1 || strings.ContainsAny(strings.ReplaceAll(got[0], "\r\n", ""), "\r\n\x00") {
			t.Fatalf("sent %q, kept %q", body, got)
		}
		bare := strings.NewReplacer("\r", "", "\n", "", "\x00", "", " ", "")
		if bare.Replace(got[0]) != bare.Replace(body) || strings.Count(got[0], "\n") != strings.Count(body, "\n") {
			t.Fatalf("sent %q, kept %q", body, got)
		}
	})
}

// A pipelining client has sent further chunks by the time one is rejected. They must not be parsed as commands or
// counted as errors (RFC 3030 section 2).
func TestChunksBehindARefusedOneAreThrownAway(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.MaxErrors = 2
	rest := strings.Repeat("BDAT 6\r\nQUIT\r\n", 100) + "BDAT 6 LAST\r\nQUIT\r\n"
	for name, c := range map[string]struct{ first, want string }{
		"no MAIL command":     {"BDAT 3\r\nabc", "503"},
		"a fault in the text": {envelope + "BDAT 3\r\na\nb", "550"},
		"too large":           {envelope + "BDAT 70000\r\n" + strings.Repeat("x", 70000), "552"},
		"no recipient":        {"MAIL FROM:<a@b.example>\r\nBDAT 3\r\nabc", "503"},
		"no room":             {"MAIL FROM:<a@b.example>\r\nRCPT TO:<early@e.example>\r\nBDAT 3\r\nabc", "452"},
	} {
		fx.rejections = nil
		replies := replyCodes(fx.play(hello + c.first + rest + "RSET\r\n" + envelope + "BDAT 1 LAST\r\nxQUIT\r\n"))
		refused := slices.DeleteFunc(slices.Clone(replies), func(code string) bool { return code[0] == '2' })
		if len(refused) != 102 || len(slices.Compact(refused)) != 1 || refused[0] != c.want || replies[len(replies)-1] != "221" || len(fx.rejections) != 1 {
			t.Errorf("%s: %d rejections, of which %d are reported: %v", name, len(refused), len(fx.rejections), replies)
		}
	}
	if n := len(fx.bodies()); n != 5 {
		t.Errorf("%d of the 5 messages after RSET were taken", n)
	}
}

// A message with a single fault is rejected with both DATA and BDAT.
func TestFaultyMessagesAreNeverTaken(t *testing.T) {
	fx := newFixture(t)
	rapid.Check(t, func(t *rapid.T) {
		before, after := genText(genClean).Draw(t, "before"), genText(genClean).Draw(t, "after")
		bad := rapid.SampledFrom([]string{"\n", "a\r", "\x00", "\r\r\n", "\n\r\n", "\n.\r\n", "\r\n.\n", "\r\n.\ra", strings.Repeat("z", 101), "\n.\n"}).Draw(t, "bad")
		body := "x" + before + bad + "x" + after + "\r\n"
		if !isFaulty(body, &fx.cfg) || strings.Contains(body, "\r\n.\r\n") {
			t.Skip("the fragments form a valid message or contain the end-of-data marker")
		}
		cut := rapid.IntRange(0, len(body)).Draw(t, "chunk")
		s := fmt.Sprintf("%s%sDATA\r\n%s.\r\n%sBDAT %d\r\n%sBDAT %d LAST\r\n%sQUIT\r\n", hello, envelope, body,
			envelope, cut, body[:cut], len(body)-cut, body[cut:])
		compareWithModel(t, fx, s, rapid.SliceOfN(rapid.IntRange(0, len(s)), 0, 12).Draw(t, "cuts"))
		if got := fx.bodies(); len(got) > 0 {
			t.Fatalf("sent %q, kept %q", body, got)
		}
	})
}

func FuzzConn(f *testing.F) {
	f.Add(hello+envelope+"DATA\r\na\r\n..b\r\n.\r\nQUIT\r\n", 5, 40)
	f.Add(hello+envelope+"BDAT 3\r\na\r\nBDAT 4 LAST\r\n.\r\nxRSET\r\n", 50, 60)
	f.Add(hello+envelope+"BDAT 3\r\na\r\nRSET\r\n"+envelope+"DATA\r\n\r\r\n.\r\n\n.\r\n", 50, 100)
	f.Add(hello+envelope+"BDAT 100\r\n"+strings.Repeat("x", 98)+"\r\nBDAT 6553500\r\n", 50, 59)
	f.Add(hello+envelope+"BDAT 7000000000000000000\r\n", 50, 59)
	f.Add(hello+envelope+"BDAT 99999999999999999999x\r\n", 50, 59)
	f.Add(hello+envelope+"r\u017fet\r\nBDAT 1 la\u017ft\r\nqu\u0131t\r\n", 50, 59)
	f.Add(hello+envelope+"DATA\r\na\n.\n..b\r\r\n.\rc\r\n.\n.\r\nx\r\n.\r\nQUIT\n", 50, 100)
	f.Add(hello+"BDAT 6\r\nQUIT\r\nBDAT 0\r\nBDAT 6 last\r\nRSET\r\nBDAT 1\r\nxNOOP\r\nBDAT 1 LAST\t\r\nx", 30, 60)
	f.Add(hello+envelope+"BDAT 3\r\na\nbBDAT 6\r\nQUIT\r\nBDAT 6 LAST\r\nRSET\r\nBDAT 1\r\nx", 90, 100)
	f.Add(hello+envelope+"BDAT 1\r\naRSET now\r\nQUIT\tnow\r\nquit now\r\nBDAT 1 LAST\r\nbRSET \t\r\nRSET x\r\nQUIT\t\r\n", 90, 100)
	fx := newFixture(f)
	f.Fuzz(func(t *testing.T, input string, a, b int) {
		if len(input) > 1<<14 || !isModeled(input) {
			return
		}
		for _, refuse := range []bool{true, false} {
			fx.cfg.RejectBareLineEndings = refuse
			compareWithModel(t, fx, input, []int{a, b})
		}
	})
}

// isModeled reports whether the model covers input. It omits the syntax of addresses and parameters, some commands,
// TLS handshakes and PROXY headers.
func isModeled(input string) bool {
	up := strings.ToUpper(input)
	if strings.Contains(input, "\x16\x03") || strings.HasPrefix(up, "PROXY") || strings.Contains(input, string(proxyV2Signature[2:])) {
		return false
	}
	for _, word := range []string{"STARTTLS", "AUTH", "VRFY", "HELP", "EXPN", "HELO", "LHLO"} {
		if strings.Contains(up, word) {
			return false
		}
	}
	for _, word := range []string{"EHLO", "MAIL", "RCPT", "DATA"} {
		good := map[string]string{"EHLO": strings.TrimSuffix(hello, "\n"), "MAIL": "MAIL FROM:<a@b.example>\r", "RCPT": "RCPT TO:<d@e.example>\r", "DATA": "DATA\r"}[word]
		if strings.Count(up, word) != strings.Count(input, good+"\n") {
			return false
		}
	}
	return true
}
