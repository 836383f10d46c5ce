package move

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"bsmtpd/mail"
)

func validMessage() *Message {
	return &Message{Key: MessageKey{Queue: "mailbox/jansen", ID: 7}, BodyBytes: 4, PrependHeaders: "X-Spam: no\r\n",
		Envelope: mail.Envelope{From: "anna@sender.example", To: []mail.Recipient{{Address: "jansen@provider.example"}}}}
}

func TestReadRequestStopsAtTheBody(t *testing.T) {
	want := Request{Message: validMessage()}
	src := bytes.NewBuffer(append(want.Encode(), "body"...))
	if got, err := ReadRequest(src, "jansen"); err != nil || !reflect.DeepEqual(got, want) || src.String() != "body" {
		t.Errorf("got %+v, %v, followed by %q", got, err, src)
	}
}

func TestReadRequestAcceptsOnlyMailForTheAccount(t *testing.T) {
	for name, change := range map[string]func(*Message){
		"another account": func(m *Message) { m.Key.Queue = "mailbox/pietersen" },
		"outbound queue":  func(m *Message) { m.Key.Queue = "out/world.example" },
		"negative size":   func(m *Message) { m.BodyBytes = -1 },
		"line break":      func(m *Message) { m.Envelope.To[0].Original = "a\r\nb" },
	} {
		r := Request{Message: validMessage()}
		change(r.Message)
		if _, err := ReadRequest(bytes.NewReader(r.Encode()), "jansen"); mail.KindOf(err) != mail.Invalid {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestOnlyAReplyForTheAccountConfirms(t *testing.T) {
	for _, data := range [][]byte{nil, []byte("<html>"), []byte("\xa0"), Reply{Account: "pietersen"}.Encode()} {
		if _, err := DecodeReply(data, "jansen"); err == nil {
			t.Errorf("%q counts as a confirmation", data)
		}
	}
}

func TestSecretIsNeverFormatted(t *testing.T) {
	o := Outgoing{Secret: "sesame"}
	encoded, _ := json.Marshal(o)
	if text := fmt.Sprintf("%v %+v %#v %s %s", o, o, o, o.Secret, encoded); strings.Contains(text, "sesame") {
		t.Error(text)
	}
}

func FuzzReadRequest(f *testing.F) {
	f.Add((&Request{Message: validMessage()}).Encode())
	f.Add((&Request{Last: true}).Encode())
	f.Add([]byte("\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, data []byte) {
		r, err := ReadRequest(bytes.NewReader(data), "jansen")
		if err == nil && r.Message != nil && !slices.Contains(Queues("jansen"), r.Message.Key.Queue) {
			t.Errorf("accepted %+v", r.Message)
		}
	})
}
