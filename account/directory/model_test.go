package directory

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// TestIndexesKeepInStepWithRows applies random writes and removals, and compares all stored records with those
// expected for a model of the accounts and domains.
func TestIndexesKeepInStepWithRows(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		fx := openFixture(t)
		defer fx.store.Close()
		accounts := map[mail.Login]Account{}
		domains := map[mail.Domain]mail.Login{}
		lost := map[string]bool{}               // the aliases that an account has given up
		former := map[mail.Login][]netip.Addr{} // the fixed addresses that each has given up; package machine deletes them
		logins := []mail.Login{"anna", "bert", "cor", "dirk"}
		names := []string{"info", "sales", "anna", "bert"}
		addrs := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("2001:db8::1")}
		doms := []mail.Domain{"a.example", "b.example", "c.example"}

		rt.Repeat(map[string]func(*rapid.T){
			"put account": func(rt *rapid.T) {
				a := Account{
					Login:     rapid.SampledFrom(logins).Draw(rt, "login"),
					Aliases:   rapid.SliceOfNDistinct(rapid.SampledFrom(names), 0, 2, rapid.ID).Draw(rt, "aliases"),
					Addresses: rapid.SliceOfNDistinct(rapid.SampledFrom(addrs), 0, 2, rapid.ID).Draw(rt, "addresses"),
				}
				p := fx.putAccounts(PutAccount{Account: a, IfVersion: AnyVersion})[0]
				if want := !hasConflict(a, accounts); (p.Err() == nil) != want {
					rt.Fatalf("put %+v: %v, and the model says %v", a, p.Err(), want)
				}
				if p.Err() == nil {
					for _, alias := range accounts[a.Login].Aliases {
						if !slices.Contains(a.Aliases, alias) {
							lost[alias] = true
						}
					}
					if old, exists := accounts[a.Login]; exists && !slices.Equal(old.Addresses, a.Addresses) {
						isKept := func(ip netip.Addr) bool { return slices.Contains(a.Addresses, ip) }
						former[a.Login] = slices.DeleteFunc(slices.Concat(former[a.Login], old.Addresses), isKept)
					}
					accounts[a.Login] = a
				}
			},
			"put domain": func(rt *rapid.T) {
				d := Domain{Name: rapid.SampledFrom(doms).Draw(rt, "domain"), Login: rapid.SampledFrom(logins).Draw(rt, "login")}
				p := fx.putDomains(PutDomain{d, AnyVersion})[0]
				if _, want := accounts[d.Login]; (p.Err() == nil) != want {
					rt.Fatalf("put %+v: %v, and the model says %v", d, p.Err(), want)
				}
				if p.Err() == nil {
					domains[d.Name] = d.Login
				}
			},
			"remove account": func(rt *rapid.T) {
				login := rapid.SampledFrom(logins).Draw(rt, "login")
				_, want := accounts[login]
				for _, l := range domains {
					want = want && l != login
				}
				err := fx.removeAccount(string(login))
				if (err == nil) != want {
					rt.Fatalf("remove %s: %v, and the model says %v", login, err, want)
				}
				if err == nil {
					delete(accounts, login)
				}
			},
			"remove domain": func(rt *rapid.T) {
				name := rapid.SampledFrom(doms).Draw(rt, "domain")
				_, want := domains[name]
				if err := fx.removeDomain(string(name)); (err == nil) != want {
					rt.Fatalf("remove %s: %v, and the model says %v", name, err, want)
				}
				delete(domains, name)
			},
			"": func(rt *rapid.T) {
				if got, want := dumpRecords(t, fx.store), expectedRecords(accounts, domains, lost, former); got != want {
					rt.Fatalf("rows\n%s\nwanted\n%s", got, want)
				}
			},
		})
	})
}

// hasConflict reports whether CheckAccount or checkUnique must reject a.
func hasConflict(a Account, accounts map[mail.Login]Account) bool {
	if slices.Contains(a.Aliases, string(a.Login)) {
		return true
	}
	for login, b := range accounts {
		if login == a.Login {
			continue
		}
		if slices.Contains(a.Aliases, string(login)) || slices.Contains(b.Aliases, string(a.Login)) {
			return true
		}
		for _, s := range a.Aliases {
			if slices.Contains(b.Aliases, s) {
				return true
			}
		}
		for _, ip := range a.Addresses {
			if slices.Contains(b.Addresses, ip) {
				return true
			}
		}
	}
	return false
}

// dumpRecords lists all records except the audit log.
func dumpRecords(t *testing.T, r kv.Reader) string {
	var out []string
	var err error
	for k, v := range r.Scan([]byte("A"), []byte("z"), &err) {
		switch k[0] {
		case 'A', 'D':
			v = nil
		case 'd':
			v = []byte(fmt.Sprintf("%x", v))
		}
		out = append(out, fmt.Sprintf("%s %s", k, v))
	}
	if err != nil {
		t.Fatal(err)
	}
	return strings.Join(out, "\n")
}

func expectedRecords(accounts map[mail.Login]Account, domains map[mail.Domain]mail.Login, lost map[string]bool, former map[mail.Login][]netip.Addr) string {
	var out []string
	for login, addresses := range former {
		if len(addresses) > 0 {
			out = append(out, fmt.Sprintf("Ag/%s ", login))
		}
	}
	for alias := range lost {
		out = append(out, fmt.Sprintf("Af/%s@ ", alias))
	}
	for login, a := range accounts {
		out = append(out, fmt.Sprintf("A/%s ", login), fmt.Sprintf("l/%s %s", login, login))
		for _, s := range a.Aliases {
			out = append(out, fmt.Sprintf("l/%s %s", s, login))
		}
		for _, ip := range a.Addresses {
			out = append(out, fmt.Sprintf("a/%s %s", ip, login))
		}
	}
	count := map[mail.Login]int{}
	for name, login := range domains {
		count[login]++
		out = append(out, fmt.Sprintf("D/%s ", name), fmt.Sprintf("d/%s/%s ", login, name))
	}
	for login, n := range count {
		out = append(out, fmt.Sprintf("d/%s %016x", login, n))
	}
	slices.Sort(out)
	return strings.Join(out, "\n")
}
