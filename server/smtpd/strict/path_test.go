package strict

import "testing"

func TestPathsAreReadAsClientsWriteThem(t *testing.T) {
	for _, tt := range []struct{ in, path, params string }{
		{"<a@b>", "a@b", ""},
		{" <a@b> SIZE=1", "a@b", " SIZE=1"},
		{"<>", "", ""},
		{"< > BODY=8BITMIME", "", " BODY=8BITMIME"},
		{"< a@b >", "a@b", ""},
		{"<@x,@y:a@b>", "a@b", ""},
		{`<"a>b"@c> X=Y`, `"a>b"@c`, " X=Y"},
		{`<"a\"> b"@c>`, `"a\"> b"@c`, ""},
		{"a@b SIZE=1", "a@b", " SIZE=1"},
		{"a@b>", "a@b", ""},
		{`<"a@b"@c>`, `"a@b"@c`, ""},
		{"<<a@b>>", "a@b", ""},
		{"<Anna Smit <a@b>> SIZE=1", "a@b", " SIZE=1"},
		{"<a b@c>", "a b@c", ""},
		{"<root>", "root", ""},
		{"root", "root", ""},
	} {
		path, params, ok := cutPath([]byte(tt.in))
		if !ok || string(path) != tt.path || string(params) != tt.params {
			t.Errorf("%q: %q, %q, %v", tt.in, path, params, ok)
		}
	}
	for _, in := range []string{"", " ", "<a@b", "<a@b>x", "a<b", "<a<b@c>", "<@x>", "<@x:>", `<"a@b>`, "<<a@b> <c@d>>", "Anna<a@b>"} {
		if path, _, ok := cutPath([]byte(in)); ok {
			t.Errorf("%q gave %q", in, path)
		}
	}
}

// Parameters that go-smtp rejects but other servers accept reach the backend.
func TestParametersAreReadAsClientsWriteThem(t *testing.T) {
	fx := newFixture(t)
	fx.expectReplies(t, hello+"MAIL FROM:<a..b@c> SIZE=5 AUTH=anna ENVID=a=b\r\nRCPT TO:<d@e> ORCPT=rfc822;d=f@e\r\nRCPT TO:<d@e> FOO=1\r\nRCPT TO:<>\r\nMAIL <a@b>\r\nQUIT\r\n",
		concat(helloReply, "250", "250", "500", "501 5.5.2 expected RCPT TO:<address>", "501 5.5.2 expected MAIL FROM:<address>", "221")...)
}
