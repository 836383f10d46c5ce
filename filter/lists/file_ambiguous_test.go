package lists

import (
	"slices"
	"strings"
	"testing"
)

// wantLines checks that a file's entries and errors start with the strings in want. Entries are formatted with a
// final semicolon.
func wantLines(t *testing.T, file string, want ...string) {
	t.Helper()
	var got []string
	for line, err := range ReadFile(strings.NewReader(file), Entry{}, nil) {
		if err != nil {
			got = append(got, err.Error())
			continue
		}
		got = append(got, line.Action()+" "+string(line.Pattern)+";")
	}
	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		t.Errorf("%q:\n got %q\nwant %q", file, got, want)
	}
}

func TestATableWithoutAWhomColumnIsRefused(t *testing.T) {
	const header = "this looks like a header row"
	wantLines(t, "sender,account,until\nnews.example,j,2027-01-31", "line 1: "+header)
	wantLines(t, "sep=;\n\"E-mail address\";wb\nfriend@good.example;W", "line 2: "+header)
	wantLines(t, "sender\taction\taccount\nnews.example\tREJECT\tj", "line 1: "+header)
	wantLines(t, "a.example\nemail,wb\nfriend@good.example,W", "block a.example;", "line 2: "+header)
	wantLines(t, "whom,wb\nfriend@good.example,W", `line 1: column "wb"`)
	wantLines(t, "localhost\tRELAY\nrequired_score\t5\nwhitelist_from\ta@b.example\nc.example,spam", `line 1: "localhost"`, "line 2:", "allow a@b.example;", "block c.example;")
}

func TestColumnsThatMayDisableAnEntryAreNotIgnored(t *testing.T) {
	for _, name := range []string{"active", "isEnabled", "valid to", "expires_at", "End Date", "status", "TTL"} {
		wantLines(t, "whom,until,"+name+"\na.example,,0", `line 1: column "`+strings.ToLower(name)+`" may disable`)
		wantLines(t, `{"whom":"a.example","`+name+`":0}`, `line 1: field "`+name+`" may disable`)
	}
	wantLines(t, "whom,#active,sender name,created,last activity\na.example,0,A,2020-01-01,", "block a.example;")
	wantLines(t, `{"whom":"a.example","active":true,"disabled":0,"status":"active"}`, "block a.example;")
	wantLines(t, `{"whom":"a.example","inactive":true}`, `line 1: field "inactive" may disable`)
}

func TestBareWordsAreNotTopLevelDomains(t *testing.T) {
	wantLines(t, "please block these\nunknown REJECT\ntop REJECT no, thanks\n.lan REJECT",
		`line 1: "please" is not`, `line 2: "unknown" is not`, "block top", "block lan;")
	wantLines(t, "whom,list\nTotal,\n.xyz,\nlan,block", `line 2: "Total" is not`, "block xyz;", "block lan;")
}

func TestPostfixKeys(t *testing.T) {
	wantLines(t, "192.0.2 REJECT\nConnect:10.1 OK\n[2001:db8:2::]/48 REJECT", "block 192.0.2.0/24;", "allow 10.1.0.0/16;", "block 2001:db8:2::/48;")
	wantLines(t, "192.0.2\n192.0.02 REJECT", `line 1: "192.0.2" is not a complete IP address`, `line 2: "192.0.02" is not a complete IP address`)
	wantLines(t, "sales@ REJECT\n2001:db8:1 REJECT", `line 1: "sales@" matches a local part`, `line 2: "2001:db8:1" is not a whole IPv6 address`)
}

func TestJSONInAnotherEncodingIsRejected(t *testing.T) {
	wantLines(t, "{\"whom\":\"a.example\",\"reason\":\"K\xf6ln\"}", "line 1: not UTF-8 text")
}
