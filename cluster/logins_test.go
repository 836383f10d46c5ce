package cluster

import (
	"fmt"
	"testing"

	"bsmtpd/account/directory"
)

func TestUnmatchedLoginsAreDistinctAndBounded(t *testing.T) {
	var u unmatchedLogins
	for i := range 2 * MaxUnmatchedLogins {
		u.add(UnmatchedLogin{Name: directory.UserName{Full: fmt.Sprint(i)}})
		u.add(UnmatchedLogin{Name: directory.UserName{Full: "often"}})
	}
	if l := u.list(); len(l) != MaxUnmatchedLogins || l[0].Name.Full != "often" || l[1].Name.Full != "39" || l[2].Name.Full != "38" {
		t.Errorf("%+v", l)
	}
}
