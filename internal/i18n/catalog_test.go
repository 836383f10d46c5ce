package i18n

import (
	"testing"
	"time"
)

func TestPlaceholdersAreReplacedOnce(t *testing.T) {
	catalog := Parse("# for the reader\n\nhello: Hello {who}, {unknown}\nmail-one: one message\nmail-many: {count} messages\n" +
		"sent: [x] {@mail} sent[ to {to} by {by}]\nminutes: {n} min\nhello.do: Greet {who}\n")
	for _, c := range []struct {
		name string
		args []any
		want string
	}{
		{"hello", []any{"who", "{unknown}"}, "Hello {unknown}, {unknown}"},
		{"mail", []any{"count", "1"}, "one message"},
		{"mail", []any{"count", 0}, "0 messages"},
		{"sent", []any{"count", 1, "to", "[{by}]", "by", T("mail", "count", 2)}, "[x] one message sent to [{by}] by 2 messages"},
		{"sent", []any{"count", 1, "to", "a", "by", If(false, "b")}, "[x] one message sent"},
		{"sent/to/nobody", []any{"count", 1}, "[x] one message sent"},
		{"hello/again.do", []any{"who", T("mail"), "count", 3}, "Greet 3 messages"},
		{"hello", []any{"who", 5 * time.Minute, "who", "second"}, "Hello 5 min, {unknown}"},
	} {
		if got, ok := catalog.Translate(c.name, c.args...); got != c.want || !ok {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	if got, ok := catalog.Translate("nothing"); ok || got != "" {
		t.Errorf("a sentence that is not there: %q", got)
	}
	defer func() {
		if recover() == nil {
			t.Error("a duplicate name did not cause a panic")
		}
	}()
	Parse("a: 1\na: 2")
}
