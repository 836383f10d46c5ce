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

// fakeClamd returns a handler that reads an INSTREAM request and replies with the result of respond.
func fakeClamd(respond func(text string) string) func(net.Conn) {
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
		message, isMail := strings.CutPrefix(text.String(), "Received: by bsmtpd\r\n")
		if !isMail {
			fmt.Fprint(c, "the stream does not start with a Received header ERROR\x00")
			return
		}
		if response := respond(message); response != "" {
			fmt.Fprint(c, response+"\x00")
		}
	}
}

func TestClamdsAnswers(t *testing.T) {
	for verdict, want := range map[string]Result{
		"stream: OK":                                            {},
		"stream: Win.Test.EICAR_HDB-1 FOUND":                    {Virus: "Win.Test.EICAR_HDB-1"},
		"stream: Own.Marker.UNOFFICIAL FOUND":                   {Virus: "Own.Marker.UNOFFICIAL"},
		"stream: Heuristics.Phishing.Email.SpoofedDomain FOUND": {Heuristic: "Heuristics.Phishing.Email.SpoofedDomain"},
		"stream: Heuristics.Encrypted.Zip FOUND":                {Heuristic: "Heuristics.Encrypted.Zip"},
		"stream: Heuristics.OLE2.ContainsMacros.VBA FOUND":      {Heuristic: "Heuristics.OLE2.ContainsMacros.VBA"},
		"stream: Heuristics.Broken.Executable FOUND":            {Heuristic: "Heuristics.Broken.Executable"},
		"stream: Heuristics.Structured.SSN FOUND":               {Heuristic: "Heuristics.Structured.SSN"},
		"stream: Heuristics.NewFormat.OddHeader FOUND":          {Heuristic: "Heuristics.NewFormat.OddHeader"},
		"stream: Heuristics.Trojan.Swizzor.Gen FOUND":           {Virus: "Heuristics.Trojan.Swizzor.Gen"},
		"stream: Heuristics.W32.Parite.B FOUND":                 {Virus: "Heuristics.W32.Parite.B"},
		"stream: Heuristics.Worm.Mydoom.M.log FOUND":            {Virus: "Heuristics.Worm.Mydoom.M.log"},
		"stream: Heuristics.XZ.DicSizeLimit FOUND":              {Failure: TooLarge},
		"stream: PUA.Win.Packer.Upx-1 FOUND":                    {Heuristic: "PUA.Win.Packer.Upx-1"},
		"stream: Heuristics.Limits.Exceeded.MaxFileSize FOUND":  {Failure: TooLarge},
		"INSTREAM size limit exceeded. ERROR":                   {Failure: TooLarge},
		"stream: Can't allocate memory ERROR":                   {Failure: ProtocolError, Action: Defer},
		"stream: OK but":                                        {Failure: ProtocolError, Action: Defer},
		"stream:  FOUND":                                        {Failure: ProtocolError, Action: Defer},
		"COMMAND READ TIMED OUT":                                {Failure: ProtocolError, Action: Defer},
		strings.Repeat("stream: ", 10_000):                      {Failure: ProtocolError, Action: Defer},
	} {
		fx := newFixture(t, clamdConfig(t, serve(t, fakeClamd(func(string) string { return verdict }))))
		r := fx.scan(testMessage)
		if r.Failure != want.Failure || r.Action != want.Action || r.Virus != want.Virus || r.Heuristic != want.Heuristic {
			t.Errorf("%.60q is understood as %+v; want %+v", verdict, r, want)
		}
	}
}

func TestClamdGetsEachByteOfAnySize(t *testing.T) {
	var got string
	fx := newFixture(t, clamdConfig(t, serve(t, fakeClamd(func(text string) string { got = text; return "stream: OK" }))))
	for _, size := range []int{0, 1, 49, 50, 51, 100, chunkBytes - 64, chunkBytes - 18, chunkBytes - 14, chunkBytes, 3*chunkBytes + 7} {
		text := strings.Repeat("0123456789abcdefghijklm", size/23+1)[:size]
		if r := fx.scan(text); r.Failure != "" || got != text {
			t.Errorf("of %d bytes clamd has got %d: %+v", size, len(got), r)
		}
	}
}

// At its size limit, clamd responds in the middle of a message and closes the connection.
func TestClamdAnswersWhileWeStillSend(t *testing.T) {
	addr := serve(t, func(c net.Conn) {
		io.CopyN(io.Discard, c, 100_000)
		fmt.Fprint(c, "INSTREAM size limit exceeded. ERROR\x00")
	})
	fx := newFixture(t, clamdConfig(t, addr))
	for range 20 {
		if r := fx.scan(strings.Repeat("x", 20<<20)); r.Failure != TooLarge || r.Action != None {
			t.Fatalf("%+v", r)
		}
	}
	if got := fx.metricValue("scanner_messages_total", "clamd", "too_large"); got != 20 {
		t.Errorf("%v of 20 are counted", got)
	}
	if got := fx.metricValue("scanner_up", "clamd"); got != 1 {
		t.Error("clamd counts as down for what is too large")
	}
}
