package mail

import (
	"errors"
	"fmt"
	"testing"
)

type damagedFile struct{}

func (damagedFile) Error() string { return "bad checksum" }
func (damagedFile) Damaged()      {}

func TestOnlyARecordThatWasReadIsUndecodable(t *testing.T) {
	for name, c := range map[string]struct {
		err  error
		want bool
	}{
		"no error":       {nil, false},
		"record":         {fmt.Errorf("load: %w", Fail(Broken, "bad CBOR")), true},
		"file":           {damagedFile{}, false},
		"record in file": {&Error{Kind: Broken, Err: damagedFile{}}, false},
		"both":           {errors.Join(Fail(Broken, "bad CBOR"), damagedFile{}), false},
		"other kind":     {Fail(NotFound, "no such account"), false},
	} {
		if got := IsUndecodable(c.err); got != c.want {
			t.Errorf("%s: IsUndecodable = %t", name, got)
		}
		if kept := IgnoreUndecodable(c.err) != nil; c.err != nil && kept == c.want {
			t.Errorf("%s: IgnoreUndecodable kept the error: %t", name, kept)
		}
	}
}
