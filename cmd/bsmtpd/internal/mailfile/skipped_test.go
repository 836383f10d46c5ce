package mailfile

import (
	"strings"
	"testing"
)

func TestDifferentMessagesWithOneUniqueNameAreReported(t *testing.T) {
	l := scan(t, writeTree(t, "new/a", "same", "cur/a:2,S", "same", "cur/12:30.eml", "first", "cur/12:45.eml", "second"), false)
	wantReports(t, l.Problems, "12:30.eml")
}

func TestMboxWithADamagedStartIsAnError(t *testing.T) {
	l := scan(t, writeTree(t, "inbox", "", "Archive", "rest of a message\n\n"+from+"\ntext\n", "notes", "From\nFrom here on\n",
		"Mac", strings.ReplaceAll(sampleMbox, "\n", "\r")), true)
	wantReports(t, l.Problems, "Archive", "end in CR")
	wantReports(t, l.Warnings, "notes")
}
