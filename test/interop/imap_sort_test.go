package interop

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

func TestIMAPSortsAndThreadsAsDovecotDoes(t *testing.T) {
	tier.Integration(t)
	d := harness.NewDovecot(t)
	d.Start()
	ours, theirs := dialIMAP(newMailboxServer(t, "").addMailbox(t, "anna")), dialIMAP(dovecotAccount(t, d, "anna"))
	compare := func(command string) {
		t.Helper()
		if got, want := string(ours.do(command)), string(theirs.do(command)); got != want {
			t.Errorf("%s\n bsmtpd: %s\nDovecot: %s", command, got, want)
		}
	}
	for seed := range tier.Seeds(2, 2, 10) {
		rng, folder := rand.New(rand.NewPCG(uint64(seed), 0)), fmt.Sprint("seed", seed)
		compare("CREATE " + folder)
		for i := range 30 {
			m := conversationMessage(rng, i)
			compare(fmt.Sprintf("APPEND %s \"05-Jan-2026 10:%02d:%02d +0000\" {%d+}\r\n%s", folder, rng.IntN(60), i, len(m), m))
		}
		compare("SELECT " + folder)
		for _, search := range []string{" UTF-8 ALL", " US-ASCII 5:25 NOT FROM anna"} {
			for key := range strings.FieldsSeq("ARRIVAL CC DATE DISPLAYFROM DISPLAYTO FROM SIZE SUBJECT TO") {
				compare("SORT (" + key + ")" + search)
				compare("UID SORT RETURN (MIN MAX ALL COUNT) (REVERSE " + key + " SUBJECT)" + search)
			}
			for algorithm := range strings.FieldsSeq("ORDEREDSUBJECT REFERENCES REFS") {
				compare("THREAD " + algorithm + search)
			}
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

// conversationMessage returns a random message that may refer to earlier, later and missing ones. Dates are unique,
// because REFS does not define the order of ties.
func conversationMessage(rng *rand.Rand, i int) string {
	pick := func(choices ...string) string { return choices[rng.IntN(len(choices))] }
	id := func() string { return fmt.Sprintf("<%d@world.example>", rng.IntN(45)) }
	address := func() string {
		return pick("anna@b.example", "Zoe <ANNA@a.example>", `"Vries, Bram" <bram@a.example>, anna@a.example`, "=?utf-8?q?=C3=89va?= <zeta@a.example>",
			"eva@a.example (Old Style)", `"" <frits@a.example>`, "team: kees@a.example;", "_x@a.example")
	}
	var m strings.Builder
	for _, field := range []string{
		"From: " + address(), "To: " + address(), "Cc: " + address(),
		fmt.Sprintf("Date: 5 Jan 2026 %02d:00:%02d %s", rng.IntN(24), i, pick("+0000", "+0530", "-0800 (PST)", "EST", "PDT", "GMT")),
		"Subject: " + pick("", "", "Re: ", "RE[2]: fwd: ", "[list] ", "[list] Re : ") +
			pick("lunch", "LUNCH", "=?iso-8859-1?q?=E9t=E9?=", "Été", "two\r\n\twords", "two words (fwd)", "[Fwd: report]", "report", "[tag]", "_a", "日本"),
		fmt.Sprintf("Message-ID: <%d@world.example>", i-rng.IntN(10)/9),
		pick("In-Reply-To: "+id(), "References: "+id()+"\r\n "+id(), "References: none", "Comments: none"),
	} {
		if rng.IntN(10) > 0 {
			m.WriteString(field + "\r\n")
		}
	}
	return m.String() + "\r\ntext\r\n"
}
