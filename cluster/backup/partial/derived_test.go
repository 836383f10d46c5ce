package partial

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"bsmtpd/cluster/machine"
	"bsmtpd/mail"
)

func TestDerivedFilterEqualsTheWrittenOne(t *testing.T) {
	derived, written, wanted := recordFilter("anna"), oldRecordFilter("anna"), 0
	for _, k := range machine.RecordKinds {
		for _, login := range []string{"anna", "ann", "anna2", "bert", ""} {
			rest := strings.NewReplacer("<login>", login, "<queue>", "account/"+login, "<principal>", "account/"+login).Replace(k.Layout)
			for _, value := range []string{"", "anna"} {
				key := []byte(k.Prefix + rest)
				if string(key) >= messagePrefix {
					continue
				}
				want := written(key, []byte(value))
				if want {
					wanted++
				}
				if derived(key, []byte(value)) != want {
					t.Errorf("%q = %q: want %v", key, value, want)
				}
			}
		}
	}
	t.Log(wanted)
}

// Key prefixes never change. The state packages describe the records.
const (
	// accountPrefixes are followed by the login: the account, its restore state, folders, lists, partner, 2FA, secrets,
	// forwards, DKIM keys, reputations, servers, queue lifetimes, domain index, filter settings and LDAP sources.
	accountPrefixes = "A/ Ao/ Cb/ Ce/ Cf/ Cp/ L/ Pb/ Pf/account/ Ps/ Pt/ Rf/ Rk/ Rls/ Rs/ ag/account/ d/ f/ fl/ ldap/c/ ldap/m/"

	appliedKey    = "0/applied"
	domainPrefix  = "D/"
	aliasPrefix   = "l/"
	messagePrefix = "m/" // sorts after all of the above
)

// oldRecordFilter returns a function that reports whether a record other than a message is needed for an account.
func oldRecordFilter(login mail.Login) func(key, value []byte) bool {
	name, recipientLists := []byte(login), []byte("F/"+login+"\x00r")
	var prefixes [][]byte
	for p := range strings.FieldsSeq(accountPrefixes) {
		prefixes = append(prefixes, []byte(p+string(login)))
	}
	return func(key, value []byte) bool {
		switch {
		case bytes.HasPrefix(key, []byte(domainPrefix)), bytes.HasPrefix(key, []byte(aliasPrefix)):
			return bytes.Contains(value, name) // their readers check the owner
		case string(key) == appliedKey, bytes.HasPrefix(key, recipientLists):
			return true
		}
		return bytes.Contains(key, name) && slices.ContainsFunc(prefixes, func(p []byte) bool {
			rest, ok := bytes.CutPrefix(key, p)
			return ok && (len(rest) == 0 || rest[0] == 0 || rest[0] == '/')
		})
	}
}
