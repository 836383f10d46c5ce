package scanner

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
)

// fakeClamd answers each stream with what say makes of it.
func fakeClamd(say func(text string) string) func(net.Conn) {
	return func(c net.Conn) {
		r := bufio.NewReader(c)
		if cmd, err := r.ReadString(0); err != nil || cmd != "zINSTREAM\x00" {
			fmt.Fprint(c, "UNKNOWN COMMAND\x00")
			return
		}
		var text strings.Builder
		for {
			var length uint32
			if binary.Read(r, binary.BigEndian, &length) != nil {
				return
			}
			if length == 0 {
				break
			}
			if _, err := io.CopyN(&text, r, int64(length)); err != nil {
				return
			}
		}
		if words := say(text.String()); words != "" {
			fmt.Fprint(c, words+"\x00")
		}
	}
}

func TestClamdsAnswers(t *testing.T) {
	for verdict, want := range map[string]Result{
		"stream: OK":                                            {},
		"stream: Win.Test.EICAR_HDB-1 FOUND":                    {Virus: "Win.Test.EICAR_HDB-1"},
		"stream: Own.Marker.UNOFFICIAL FOUND":                   {Virus: "Own.Marker.UNOFFICIAL"},
		"stream: Heuristics.Phishing.Email.SpoofedDomain FOUND": {Opinion: "Heuristics.Phishing.Email.SpoofedDomain"},
		"stream: Heuristics.Encrypted.Zip FOUND":                {Opinion: "Heuristics.Encrypted.Zip"},
		"stream: PUA.Win.Packer.Upx-1 FOUND":                    {Opinion: "PUA.Win.Packer.Upx-1"},
		"stream: Heuristics.Limits.Exceeded.MaxFileSize FOUND":  {Missed: TooLarge},
		"INSTREAM size limit exceeded. ERROR":                   {Missed: TooLarge},
		"stream: Can't allocate memory ERROR":                   {Missed: Broken, Action: Defer},
		"stream: OK but":                                        {Missed: Broken, Action: Defer},
		"stream:  FOUND":                                        {Missed: Broken, Action: Defer},
		"COMMAND READ TIMED OUT":                                {Missed: Broken, Action: Defer},
		strings.Repeat("stream: ", 10_000):                      {Missed: Broken, Action: Defer},
	} {
		n := newNode(t, clamdAt(t, serve(t, fakeClamd(func(string) string { return verdict }))))
		r := n.asks(letter)
		if r.Missed != want.Missed || r.Action != want.Action || r.Virus != want.Virus || r.Opinion != want.Opinion {
			t.Errorf("%.60q is understood as %+v; want %+v", verdict, r, want)
		}
	}
}

func TestClamdGetsEachByteOfAnySize(t *testing.T) {
	var got string
	n := newNode(t, clamdAt(t, serve(t, fakeClamd(func(text string) string { got = text; return "stream: OK" }))))
	for _, size := range []int{0, 1, 49, 50, 51, 100, chunkBytes - 64, chunkBytes - 18, chunkBytes - 14, chunkBytes, 3*chunkBytes + 7} {
		text := strings.Repeat("0123456789abcdefghijklm", size/23+1)[:size]
		if r := n.asks(text); r.Missed != "" || got != text {
			t.Errorf("of %d bytes clamd has got %d: %+v", size, len(got), r)
		}
	}
}

// At its limit clamd answers in the middle of a message and closes the connection.
func TestClamdAnswersWhileWeStillSend(t *testing.T) {
	addr := serve(t, func(c net.Conn) {
		io.CopyN(io.Discard, c, 100_000)
		fmt.Fprint(c, "INSTREAM size limit exceeded. ERROR\x00")
	})
	n := newNode(t, clamdAt(t, addr))
	for range 20 {
		if r := n.asks(strings.Repeat("x", 20<<20)); r.Missed != TooLarge || r.Action != None {
			t.Fatalf("%+v", r)
		}
	}
	if got := n.counted("engine_messages_total", "clamd", "too_large"); got != 20 {
		t.Errorf("%v of 20 are counted", got)
	}
	if got := n.counted("engine_works", "clamd"); got != 1 {
		t.Error("clamd counts as down for what is too large")
	}
}
