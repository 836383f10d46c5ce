package wire

import "testing"

func TestAccountFieldsNameFieldsOfBothRequests(t *testing.T) {
	for _, f := range AccountFields {
		if !new(Account).Field(f.Name).IsValid() {
			t.Errorf("Account lacks %s", f.Name)
		}
		names := []string{f.Name}
		if f.Item != "" {
			names = append(names, "add_"+f.Name, "remove_"+f.Name)
		}
		for _, name := range names {
			if !new(AccountPatch).Field(name).IsValid() {
				t.Errorf("AccountPatch lacks %s", name)
			}
		}
	}
}
