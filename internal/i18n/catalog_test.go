package i18n

import "testing"

func TestPlaceholdersAreReplacedOnce(t *testing.T) {
	catalog := Parse("# for the reader\n\nhello: Hello {who}, {unknown}\nmail-one: one message\nmail-many: {count} messages\n")
	for _, c := range []struct {
		name string
		args []string
		want string
	}{
		{"hello", []string{"who", "{unknown}"}, "Hello {unknown}, {unknown}"},
		{"mail", []string{"count", "1"}, "one message"},
		{"mail", []string{"count", "0"}, "0 messages"},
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
