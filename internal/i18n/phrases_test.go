package i18n

import "testing"

func TestSentencesAreFilledInOnce(t *testing.T) {
	b := Parse("# for the reader\n\nhello: Hello {who}, {unknown}\nmail-one: one message\nmail-many: {count} messages\n")
	for _, c := range []struct {
		name string
		with []string
		want string
	}{
		{"hello", []string{"who", "{unknown}"}, "Hello {unknown}, {unknown}"},
		{"mail", []string{"count", "1"}, "one message"},
		{"mail", []string{"count", "0"}, "0 messages"},
	} {
		if got, ok := b.Say(c.name, c.with...); got != c.want || !ok {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
	if got, ok := b.Say("nothing"); ok || got != "" {
		t.Errorf("a sentence that is not there: %q", got)
	}
	defer func() {
		if recover() == nil {
			t.Error("a name may stand twice")
		}
	}()
	Parse("a: 1\na: 2")
}
