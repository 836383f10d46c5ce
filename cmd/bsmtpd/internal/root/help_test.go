package root

import "testing"

// Help text is rewrapped for a narrow terminal, and its lists and examples keep their layout.
func TestHelpFitsTheScreen(t *testing.T) {
	const text = `Read accounts from a file, or from standard input for "-": add
those that are new. None goes: that is for "bsmtpd account remove". It writes the same:

  csv    a first line with the names of the columns: login,
         addresses
  jsonl  one object per line

Then:
  bsmtpd account import a-file-with-a-long-name.csv
  bsmtpd queue list`
	const want = `Read accounts from a file, or from standard input
for "-": add those that are new. None goes: that
is for "bsmtpd account remove". It writes the
same:

  csv    a first line with the names of the
         columns: login, addresses
  jsonl  one object per line

Then:
  bsmtpd account import a-file-with-a-long-name.csv
  bsmtpd queue list`
	if got := rewrap(text, 50); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	if got := rewrap(text, 90); got != text {
		t.Errorf("what fits was changed:\n%s", got)
	}
}

func TestAWrappedTableRowKeepsItsColumns(t *testing.T) {
	got := rewrap("  altered   the header was not added by this system, or was changed\n  absent    no header", 56)
	if want := "  altered   the header was not added by this system, or\n            was changed\n  absent    no header"; got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
