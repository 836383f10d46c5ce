package strict

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"

	"bsmtpd/mail"
)

// expectReplies sends input and checks that each reply line after the greeting starts with the corresponding
// element of want.
func (fx *fixture) expectReplies(t *testing.T, input string, want ...string) {
	t.Helper()
	replies := strings.Split(strings.TrimSuffix(fx.play(input), "\r\n"), "\r\n")[1:]
	for i := range max(len(replies), len(want)) {
		got, wanted := "(closed)", "(closed)"
		if i < len(replies) {
			got = replies[i]
		}
		if i < len(want) {
			wanted = want[i]
		}
		if !strings.HasPrefix(got, wanted) {
			t.Errorf("%q: received %q, want %q", input, got, wanted)
		}
	}
}

var helloReply = []string{"250-mx.example", "250-SIZE 65536", "250-PIPELINING", "250-8BITMIME", "250-ENHANCEDSTATUSCODES", "250-CHUNKING", "250-SMTPUTF8", "250 DSN"}

func concat(first []string, more ...string) []string { return append(slices.Clone(first), more...) }

func TestGreetingsNameTheServerAndTheSize(t *testing.T) {
	fx := newFixture(t)
	fx.expectReplies(t, hello+"HELO client.example\r\nQUIT\r\n", concat(helloReply, "250 mx.example", "221 2.0.0 Bye")...)
}

func TestNothingComesBeforeTheGreeting(t *testing.T) {
	newFixture(t).expectReplies(t, envelope+"DATA\r\nBDAT 3\r\nabcNOOP\r\nAUTH PLAIN\r\nQUIT\r\n",
		"503 5.5.1 send EHLO first", "503", "503", "503", "250", "503", "221")
}

func TestLinesThatAreNoCommands(t *testing.T) {
	fx := newFixture(t)
	fx.expectReplies(t, "NOOP\nNO\rOP\r\nNOOP \x00\r\nNOOP \xff\r\nNOOP \u00e9\r\nNOOP "+strings.Repeat("x", 993)+"\r\nNOOP "+strings.Repeat("x", 994)+"\r\nNOOP "+strings.Repeat("x", 9000)+
		"\r\n\r\nSTARTTLSX\r\nNOOP\tx\r\nfoo\r\nQUIT\r\n",
		"500 5.5.2 bare LF received; commands must end in CRLF",
		"500 5.5.2 command contains a bare CR or NUL", "500 5.5.2 command contains a bare CR or NUL",
		"500 5.5.2 command is not valid ASCII or UTF-8", "250", "250",
		"500 5.5.2 command is longer than 1000 octets", "500 5.5.2 command is longer",
		"500 5.5.2 command not recognized", "500", "500", "500", "221")
	if want := []Cause{CauseLineEnding, CauseLineEnding, CauseLineEnding, CauseSyntax, CauseSyntax, CauseSyntax, CauseSyntax, CauseSyntax, CauseSyntax, CauseSyntax}; !slices.Equal(fx.causes, want) {
		t.Errorf("causes %v", fx.causes)
	}
	fx.expectReplies(t, strings.Repeat("x", 100_000), "500 5.5.2 command is longer")
}

func TestOneFaultIsNamedWithItsLine(t *testing.T) {
	for _, tt := range []struct{ body, want string }{
		{"a: b\r\n\r\nx\r\ny\nz\r\n\x00\r\n", "550 5.5.2 line 4 of the message has a bare LF; lines must end in CRLF"},
		{"a: b\r\n\r\nx\ry\r\n\n", "550 5.5.2 line 3 of the message has a bare CR; lines must end in CRLF"},
		{"a\x00\r\n", "550 5.6.0 line 1 of the message has a NUL octet"},
		{"a: b\r\n" + strings.Repeat("x", 101) + "\r\n", "550 5.6.0 line 2 of the message has more than 100 octets; wrap it or use a transfer encoding"},
		{"a: b\r\n\r\nx\r", "550 5.5.2 line 3 of the message has a bare CR"},
	} {
		fx := newFixture(t)
		data := tt.body
		if !strings.HasSuffix(data, "\r\n") {
			data += "\r\n"
		}
		fx.expectReplies(t, fmt.Sprintf("%s%sDATA\r\n%s.\r\n%sBDAT %d LAST\r\n%sNOOP\r\n", hello, envelope, data, envelope, len(tt.body), tt.body),
			concat(helloReply, "250", "250", "354", tt.want, "250", "250", tt.want, "250")...)
		for _, bad := range fx.rejections {
			if bad.String() != fx.rejections[0].String() {
				t.Errorf("rejections = %v", fx.rejections)
			}
		}
		if len(fx.rejections) != 2 || len(fx.messages) > 0 {
			t.Errorf("rejections = %v, messages = %v", fx.rejections, fx.messages)
		}
	}
}

func TestTheLargestMessageFitsAndOneOctetMoreDoesNot(t *testing.T) {
	line := strings.Repeat("x", 62) + "\r\n"
	largest := strings.Repeat(line, 1024)
	oversized := strings.Repeat(line, 1023) + "x" + line
	dots := strings.Repeat("."+strings.Repeat(".x", 31)+"\r\n", 1024) // 65 octets per line on the wire, 64 in the message
	fx := newFixture(t)
	for _, tt := range []struct{ input, want string }{
		{"DATA\r\n" + largest + ".\r\n", "250"},
		{"DATA\r\n" + dots + ".\r\n", "250"},
		{"DATA\r\n" + oversized + ".\r\n", "552 5.3.4 message exceeds the size limit of 65536 octets"},
		{"DATA\r\n" + largest + "\r\n.\r\n", "552"},
		{"BDAT 65536 LAST\r\n" + largest, "250"},
		{"BDAT 65537 LAST\r\n" + oversized, "552 5.3.4"},
		{"BDAT 196608 LAST\r\n" + largest + largest + largest, "552 5.3.4"},
		{"DATA\r\n" + largest + largest + largest + ".\r\n", "552 5.3.4"},
	} {
		want := []string{"250", "250", tt.want, "250"}
		if strings.HasPrefix(tt.input, "DATA") {
			want = slices.Insert(want, 2, "354")
		}
		fx.expectReplies(t, hello+envelope+tt.input+"NOOP\r\n", concat(helloReply, want...)...)
	}
	if len(fx.bodies()) != 3 {
		t.Errorf("kept %d", len(fx.bodies()))
	}
	fx.expectReplies(t, hello+envelope+"BDAT 65530\r\n"+largest[:65530]+"BDAT 7 LAST\r\nabcdefgNOOP\r\n",
		concat(helloReply, "250", "250", "250 2.0.0 65530 octets received", "552", "250")...)
	fx.expectReplies(t, hello+envelope+"BDAT 4000000000000000000\r\n", concat(helloReply, "250", "250", "552")...)
	fx.cfg.MaxMessage = 640 // maxDiscard, 100 times this, is now smaller than the message
	fx.expectReplies(t, "HELO pc\r\n"+envelope+"DATA\r\n"+largest, "250", "250", "250", "354", "552")
	fx.expectReplies(t, "HELO pc\r\n"+envelope+"BDAT 64001 LAST\r\n"+largest, "250", "250", "250", "552")
}

func TestChunks(t *testing.T) {
	fx := newFixture(t)
	fx.expectReplies(t, hello+"BDAT 3\r\nabc"+"MAIL FROM:<a@b.example>\r\nBDAT 6\r\nQUIT\r\nRCPT TO:<no@e.example>\r\nBDAT 6 LAST\r\nQUIT\r\nRCPT TO:<d@e.example>\r\n"+
		"BDAT 3\r\n.\r\n"+"MAIL FROM:<>\r\nRCPT TO:<>\r\nDATA\r\nSTARTTLS\r\nNOOP\r\nFOO\r\nNOOP\n"+"BDAT 1\r\n\r"+"BDAT 0\r\n"+"BDAT 4 LAST\r\n\n..z"+"QUIT\r\n",
		concat(helloReply, "503 5.5.1 no valid recipients", "250", "503", "550", "503", "250",
			"250 2.0.0 3 octets received", "503 5.5.1 command not allowed during BDAT", "503", "503", "503", "250", "500", "500",
			"250 2.0.0 1 octets received", "250 2.0.0 0 octets received", "250", "221")...)
	if got := fx.bodies(); !slices.Equal(got, []string{".\r\n\r\n..z"}) {
		t.Errorf("kept %q", got)
	}
	for _, bad := range []string{"BDAT", "BDAT x", "BDAT -1", "BDAT +1", "BDAT 1 FIRST", "BDAT 1 LAST LAST", "BDAT 99999999999999999999x", "BDAT 99999999999999999999 x"} {
		fx.expectReplies(t, hello+envelope+bad+"\r\nQUIT\r\n", concat(helloReply, "250", "250", "501 5.5.4 expected BDAT size [LAST]")...)
		fx.expectReplies(t, hello+envelope+"BDAT 1\r\nx"+bad+"\r\nQUIT\r\n", concat(helloReply, "250", "250", "250", "501 5.5.4")...)
	}
	for _, large := range []string{"BDAT 7000000000000000000", "BDAT 99999999999999999999", "BDAT 99999999999999999999 LAST"} {
		fx.expectReplies(t, hello+envelope+large+"\r\nQUIT\r\n", concat(helloReply, "250", "250", "552 5.3.4")...)
	}
	if len(fx.bodies()) != 1 {
		t.Errorf("kept %q", fx.bodies())
	}
}

func TestARefusedMessageEndsWhereItEnds(t *testing.T) {
	fx := newFixture(t)
	for _, local := range []string{"early", "half"} {
		want := []string{"452 4.3.1 no room"}
		if local == "half" {
			want = []string{"452-no room", "452 4.3.1 for more"}
		}
		rcpt := "MAIL FROM:<>\r\nRCPT TO:<" + local + "@e.example>\r\n"
		all := concat(helloReply, "250", "250", "354")
		all = append(all, want...)
		all = append(all, "250", "250")
		all = append(all, want...)
		all = append(append(all, want...), "250")
		fx.expectReplies(t, hello+rcpt+"DATA\r\nQUIT\r\n..\r\n.\r\n"+rcpt+"BDAT 6\r\nQUIT\r\nBDAT 6 LAST\r\nQUIT\r\nNOOP\r\n", all...)
	}
	if len(fx.panics) > 0 {
		t.Error(fx.panics)
	}
}

// A message is accepted only if the backend has read it from Conn.Body.
func TestABackendMustReadTheBody(t *testing.T) {
	fx := newFixture(t)
	fx.expectReplies(t, hello+"MAIL FROM:<>\r\nRCPT TO:<wrong@e.example>\r\nDATA\r\nx\r\n.\r\nNOOP\r\n", concat(helloReply, "250", "250", "354", "554 5.0.0", "250")...)
	fx.expectReplies(t, hello+"MAIL FROM:<>\r\nRCPT TO:<rash@e.example>\r\nDATA\r\nx\r\n.\r\nNOOP\r\n", concat(helloReply, "250", "250", "354", "421 4.3.0")...)
	if len(fx.panics) != 1 || len(fx.bodies()) > 0 {
		t.Errorf("panics %v, kept %q", fx.panics, fx.bodies())
	}
}

func TestReplyOverrides(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.ReplyOverrides = map[string]string{"MAIL": "250 2.1.0 sender ok", "501 5.5.4 DATA command should not have any arguments": "501 5.5.4 no"}
	fx.responses = map[string]Response{
		"VRFY": {Reply: mail.Reply{Code: 252, Status: mail.Status{2, 5, 0}, Text: "perhaps"}},
		"ETRN": {Reply: mail.Reply{Code: 458, Status: mail.Status{4, 3, 0}, Text: "not \u00e9\x00now"}},
		"GET":  {Reply: mail.Reply{Code: 554, Status: mail.Status{5, 5, 1}, Text: "a mail server"}, HangUp: true},
	}
	fx.expectReplies(t, hello+"MAIL FROM:<x@y.example>\r\nDATA x\r\nVRFY x\r\nETRN x\r\nGET / HTTP/1.1\r\nNOOP\r\n",
		concat(helloReply, "250 2.1.0 sender ok", "501 5.5.4 no", "252 2.5.0 perhaps", "458 4.3.0 not ???now", "554 5.5.1 a mail server")...)
}

// Text from the backend cannot inject replies or control characters.
func TestRepliesArePrintable(t *testing.T) {
	newFixture(t).expectReplies(t, hello+"MAIL FROM:<>\r\nRCPT TO:<odd\u00e9@e.example>\r\nQUIT\r\n",
		concat(helloReply, "250", "451-?? ??250 no", "451 4.3.0 odd??@e.example", "221")...)
}

func TestErrorAndJunkLimitsEndTheSession(t *testing.T) {
	fx := newFixture(t)
	fx.cfg.MaxErrors, fx.cfg.MaxJunkCommands = 3, 2
	fx.expectReplies(t, "FOO\r\nNOOP\nMAIL FROM:<>\r\nQUIT\r\n", "500", "500", "503", "421 4.7.0 too many errors; closing the connection")
	fx.expectReplies(t, hello+envelope+"DATA\r\na\nb\r\n.\r\nMAIL\r\nRCPT\r\nNOOP\r\n", concat(helloReply, "250", "250", "354", "550", "501", "501", "421 4.7.0 too many errors")...)
	fx.expectReplies(t, hello+"NOOP\r\nRSET\r\nNOOP\r\n", concat(helloReply, "250", "421 4.7.0 too many commands without a message")...)
	fx.expectReplies(t, hello+"FOO\r\n"+envelope+"DATA\r\na\r\n.\r\nFOO\r\nNOOP\r\nFOO\r\nNOOP\r\n", concat(helloReply, "500", "250", "250", "354", "250", "500", "250", "421")...)
	fx.expectReplies(t, hello+envelope+"BDAT 1\r\nxNOOP\r\nNOOP\r\nNOOP\r\n", concat(helloReply, "250", "250", "250", "250", "421")...)
	if len(fx.bodies()) != 1 {
		t.Errorf("kept %q", fx.bodies())
	}
}

func TestA421EndsTheSession(t *testing.T) {
	fx := newFixture(t)
	fx.expectReplies(t, hello+"MAIL FROM:<>\r\nRCPT TO:<busy@e.example>\r\nNOOP\r\n", concat(helloReply, "250", "421 4.3.2 not now")...)
}

func TestPanicsEndOneSession(t *testing.T) {
	fx := newFixture(t)
	fx.expectReplies(t, hello+"MAIL FROM:<>\r\nRCPT TO:<panic@e.example>\r\nNOOP\r\n", concat(helloReply, "250", "421 4.0.0 Internal server error")...)
	fx.expectReplies(t, hello+"MAIL FROM:<>\r\nRCPT TO:<boom@e.example>\r\nDATA\r\nx\r\n.\r\nNOOP\r\n", concat(helloReply, "250", "250", "354", "421 4.0.0 Internal server error")...)
	fx.expectReplies(t, hello+"MAIL FROM:<>\r\nRCPT TO:<boom@e.example>\r\nBDAT 1 LAST\r\nxNOOP\r\n", concat(helloReply, "250", "250", "421 4.0.0 Internal server error")...)
	if len(fx.panics) > 0 {
		t.Errorf("those are the backend's: %v", fx.panics)
	}
	x := newFixture(t)
	raw := newScriptedConn("NOOP\r\n")
	x.listener.queue <- New(raw, &x.cfg, &x.pool, panicOnCommand{x})
	<-raw.done
	if !strings.HasSuffix(raw.output.String(), "\r\n421 4.3.0 internal server error; try again later\r\n") || len(x.panics) != 1 {
		t.Errorf("received %q, panics %v", raw.output.String(), x.panics)
	}
}

type panicOnCommand struct{ *fixture }

func (panicOnCommand) Command(string, []byte) (Response, bool) { panic("a bug in the watcher") }

// A panic while reading a message must not be mistaken for the end of the message.
func TestAPanicAmidAMessageKeepsNothingOfIt(t *testing.T) {
	fx := newFixture(t)
	raw := newScriptedConn(hello + envelope + "BDAT 3\r\nabcBDAT x\r\n")
	fx.listener.queue <- New(raw, &fx.cfg, &fx.pool, panicOnReject{fx})
	<-raw.done
	if got := replyCodes(raw.output.String()); !slices.Equal(got, []string{"250", "250", "250", "250", "501", "421"}) || len(fx.panics) != 1 {
		t.Errorf("reply codes %v, panics %v", got, fx.panics)
	}
	if got := fx.bodies(); len(got) > 0 {
		t.Errorf("kept %q", got)
	}
}

type panicOnReject struct{ *fixture }

func (panicOnReject) Rejected(*Fault) { panic("a bug in the watcher") }

// authBackend is a backend with a SASL mechanism that prompts for one word.
type authBackend struct{ session }

func (a *authBackend) NewSession(*smtp.Conn) (smtp.Session, error) { return a, nil }
func (a *authBackend) AuthMechanisms() []string                    { return []string{"WORD"} }
func (a *authBackend) Auth(string) (sasl.Server, error)            { return &wordMechanism{}, nil }

type wordMechanism struct{ challenged bool }

func (m *wordMechanism) Next(response []byte) ([]byte, bool, error) {
	if !m.challenged {
		m.challenged = true
		return []byte("word?"), false, nil
	}
	if string(response) != "sesame" {
		return nil, false, smtp.ErrAuthFailed
	}
	return nil, true, nil
}

func TestAnswersOfAuthenticationAreNoCommands(t *testing.T) {
	fx := newFixture(t)
	fx.srv.Backend, fx.srv.AllowInsecureAuth = &authBackend{}, true
	fx.expectReplies(t, "HELO x\r\nAUTH WORD\r\nUVVJVA==\r\nAUTH WORD\r\nc2VzYW1l\r\nAUTH WORD\r\nQUIT\r\n",
		"250", "334 d29yZD8=", "535", "334", "235", "503", "221")
}

// Replies to pipelined commands are sent in one write, except that a message's reply is flushed before the next
// message is stored.
func TestPipelinedRepliesShareOneWrite(t *testing.T) {
	fx := newFixture(t)
	raw := &writeCountingConn{scriptedConn: newScriptedConn(hello, envelope+"DATA\r\n", "x\r\n.\r\n"+envelope+"BDAT 1 LAST\r\nx"+"QUIT\r\n")}
	fx.serve(raw)
	<-raw.done
	if raw.writes != 5 {
		t.Errorf("%d writes for 220, EHLO, 354, the first message and the rest", raw.writes)
	}
}

type writeCountingConn struct {
	*scriptedConn
	writes int
}

func (c *writeCountingConn) Write(p []byte) (int, error) {
	c.writes++
	return c.scriptedConn.Write(p)
}

// The connection is closed just after go-smtp has read a DATA command. State from the previous, complete message
// must not make this one appear complete and empty.
func TestAMessageThatNeverBeganIsNotAnEmptyOne(t *testing.T) {
	c := New(newScriptedConn("EHLO a\r\nDATA\r\nfirst\r\n.\r\nDATA\r\n"), &Config{}, &BufferPool{}, NopHooks{})
	read := func() { // reads one line, as go-smtp does
		_, err := c.Read(make([]byte, 100))
		check(t, err)
	}
	fmt.Fprint(c, "220 mx\r\n")
	read()
	fmt.Fprint(c, "250 hello\r\n")
	read()
	fmt.Fprint(c, "354 go ahead\r\n")
	if text, err := io.ReadAll(c.Body()); string(text) != "first\r\n" || err != nil {
		t.Fatalf("%q, %v", text, err)
	}
	read()
	fmt.Fprint(c, "250 kept\r\n")
	read()
	check(t, c.Close())
	fmt.Fprint(c, "354 go ahead\r\n")
	if text, err := io.ReadAll(c.Body()); err == nil {
		t.Errorf("the backend gets %q as a whole message", text)
	}
}
