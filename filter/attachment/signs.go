package attachment

import (
	"regexp"
	"slices"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// sign is a word that tells what a macro does.
type sign struct {
	class Class
	does  string
	word  string // as people write it; "_Layout" is the end of a name
	where place
	from  string // who says so
}

// place is where a word counts.
type place int

const (
	inName    place = iota // of a procedure
	inNames                // the same, or of a module with a procedure Main
	inCode                 // outside strings, and not behind a dot
	inMembers              // outside strings
	inAll                  // also in strings
	inFormula              // a function of Excel 4
)

const (
	vbaHelp = "learn.microsoft.com/en-us/office/vba/"
	calls   = vbaHelp + "language/reference/user-interface-help/"
	excel4  = "learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls/00b5dd7d-51ca-4938-b7b7-483fe0e5933b"
	ours    = "ours"

	opens   = "runs when the document is opened"
	closes  = "runs when the document is closed"
	creates = "runs when a new document is created from this one"
	starts  = "runs when the application starts or exits"
	shows   = "runs when the document is displayed"
	counts  = "runs when a sheet is recalculated" // as Excel does when it opens one that holds the time

	writes = "writes or deletes files"
	files  = "accesses files"
	copies = "copies macros"
	runs   = "starts programs"
)

// signs are all of them. What honest order forms do as well is not here: CreateObject, GetObject,
// SaveAs, Environ, Declare.
var signs = []sign{
	{AutoMacros, opens, "AutoOpen", inNames, vbaHelp + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, closes, "AutoClose", inNames, vbaHelp + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, creates, "AutoNew", inNames, vbaHelp + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, starts, "AutoExec", inNames, vbaHelp + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, starts, "AutoExit", inNames, vbaHelp + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, opens, "Document_Open", inName, vbaHelp + "api/word.document.open"},
	{AutoMacros, closes, "Document_Close", inName, vbaHelp + "api/word.document.close(even)"},
	{AutoMacros, creates, "Document_New", inName, vbaHelp + "api/word.document.new"},

	// Excel, and PowerPoint's add-ins (powerpoint/concepts/auto-macros there).
	{AutoMacros, opens, "Auto_Open", inName, vbaHelp + "api/excel.workbook.runautomacros"},
	{AutoMacros, closes, "Auto_Close", inName, vbaHelp + "api/excel.workbook.runautomacros"},
	{AutoMacros, shows, "Auto_Activate", inName, vbaHelp + "api/excel.workbook.runautomacros"},
	{AutoMacros, shows, "Auto_Deactivate", inName, vbaHelp + "api/excel.workbook.runautomacros"},
	{AutoMacros, opens, "Workbook_Open", inName, vbaHelp + "api/excel.workbook.open"},
	{AutoMacros, closes, "Workbook_BeforeClose", inName, vbaHelp + "api/excel.workbook.beforeclose"},
	{AutoMacros, shows, "Workbook_Activate", inName, vbaHelp + "api/excel.workbook.activate(even)"},
	{AutoMacros, shows, "Workbook_Deactivate", inName, vbaHelp + "api/excel.workbook.deactivate"},
	{AutoMacros, shows, "Workbook_WindowActivate", inName, vbaHelp + "api/excel.workbook.windowactivate"},

	{AutoMacros, counts, "Workbook_SheetCalculate", inName, vbaHelp + "api/excel.workbook.sheetcalculate"},
	{AutoMacros, counts, "Worksheet_Calculate", inName, vbaHelp + "api/excel.worksheet.calculate(even)"},

	// Publisher, then Visio.
	{AutoMacros, closes, "Document_BeforeClose", inName, vbaHelp + "api/publisher.document.beforeclose"},
	{AutoMacros, opens, "Document_RunModeEntered", inName, vbaHelp + "api/visio.document.runmodeentered"},
	{AutoMacros, opens, "Document_DocumentOpened", inName, vbaHelp + "api/visio.document.documentopened"},
	{AutoMacros, creates, "Document_DocumentCreated", inName, vbaHelp + "api/visio.document.documentcreated"},
	{AutoMacros, closes, "Document_BeforeDocumentClose", inName, vbaHelp + "api/visio.document.beforedocumentclose"},

	// Controls that lie on a page. Their other events wait for somebody who clicks or types.
	{AutoMacros, shows, "_Layout", inName, calls + "layout-event"},
	{AutoMacros, shows, "_Painted", inName, ours},
	{AutoMacros, shows, "_Painting", inName, ours},

	{SuspiciousMacros, writes, "Kill", inCode, calls + "kill-statement"},
	{SuspiciousMacros, writes, "FileCopy", inCode, calls + "filecopy-statement"},
	{SuspiciousMacros, writes, "Open", inCode, calls + "open-statement"},
	{SuspiciousMacros, writes, "Put", inCode, calls + "put-statement"},
	{SuspiciousMacros, writes, "Name", inCode, calls + "name-statement"},
	{SuspiciousMacros, writes, "MkDir", inCode, calls + "mkdir-statement"},
	{SuspiciousMacros, writes, "RmDir", inCode, calls + "rmdir-statement"},
	{SuspiciousMacros, files, "FileSystemObject", inAll, calls + "filesystemobject-object"},
	{SuspiciousMacros, files, "ADODB.Stream", inAll, ours},
	{SuspiciousMacros, writes, "URLDownloadToFile", inAll, ours},

	{SuspiciousMacros, copies, "VBProject", inMembers, vbaHelp + "api/excel.workbook.vbproject"},
	{SuspiciousMacros, copies, "VBComponents", inMembers, ours},
	{SuspiciousMacros, copies, "CodeModule", inMembers, ours},
	{SuspiciousMacros, copies, "OrganizerCopy", inMembers, vbaHelp + "api/word.application.organizercopy"},
	{SuspiciousMacros, copies, "MacroCopy", inMembers, ours}, // of WordBasic
	{SuspiciousMacros, copies, "StartupPath", inMembers, vbaHelp + "api/excel.application.startuppath"},
	{SuspiciousMacros, copies, "XLSTART", inAll, ours},

	{SuspiciousMacros, runs, "Shell", inCode, calls + "shell-function"},
	{SuspiciousMacros, runs, "ShellExecute", inMembers, ours},
	{SuspiciousMacros, runs, "WScript.Shell", inAll, ours},
	{SuspiciousMacros, runs, "Shell.Application", inAll, ours},
	{SuspiciousMacros, runs, "PowerShell", inAll, ours},
	{SuspiciousMacros, runs, "winmgmts", inAll, ours},

	{SuspiciousMacros, runs, "EXEC", inFormula, excel4},
	{SuspiciousMacros, runs, "CALL", inFormula, excel4},
	{SuspiciousMacros, runs, "REGISTER", inFormula, excel4},
	{SuspiciousMacros, writes, "FWRITE", inFormula, excel4},
	{SuspiciousMacros, writes, "FWRITELN", inFormula, excel4},
}

// statements are how a line looks in which an everyday word is one of those above.
var statements = map[string]*regexp.Regexp{
	"Open":  regexp.MustCompile(`\bopen\b.*\bfor\s+(output|append)\b`),
	"Put":   regexp.MustCompile(`\bput\s*#?\s*\w+\s*,.*,`),
	"Name":  regexp.MustCompile(`(^|:|\b(then|else))\s*name\s+[^=\s].*\sas\s`),
	"Shell": regexp.MustCompile(`\bshell\b\s*[("\w]`),
}

// Where to look signs up, by their words in small letters.
var (
	autoNames = signsIn(inName, inNames)
	callNames = signsIn(inCode, inMembers, inAll)
	formulas  = signsIn(inFormula)
	textSigns = slices.DeleteFunc(slices.Clone(signs), func(s sign) bool { return s.where != inAll })
)

func signsIn(places ...place) map[string]*sign {
	out := map[string]*sign{}
	for _, s := range signs {
		if slices.Contains(places, s.where) {
			out[strings.ToLower(s.word)] = &s
		}
	}
	return out
}

// autoOf is the sign in the name of a procedure, which is in small letters; nil: there is none.
func autoOf(module, procedure string) *sign {
	if s := autoNames[procedure]; s != nil {
		return s
	}
	if s := autoNames[strings.ToLower(module)]; s != nil && s.where == inNames && procedure == "main" {
		return s
	}
	if i := strings.LastIndexByte(procedure, '_'); i > 0 && procedure[:i] != "userform" {
		return autoNames[procedure[i:]]
	}
	return nil
}

// callOf is the first sign in a line of code; nil: there is none.
func callOf(line vba.Line) *sign {
	code, before := line.Code, 0 // where the word before begins
	var others []*sign           // everyday words that mean nothing in this line
	for start := 0; start < len(code); start++ {
		if !isLetter(code[start]) {
			continue
		}
		end := start
		for end < len(code) && isLetter(code[end]) {
			end++
		}
		member := start > 0 && code[start-1] == '.'
		s := callNames[code[start:end]]
		if member && s == nil {
			s = callNames[code[before:end]] // such as adodb.stream
		}
		if s != nil && !(s.where == inCode && member && code[before:start] != "vba.") && !slices.Contains(others, s) {
			if how := statements[s.word]; how == nil || how.MatchString(code) {
				return s
			}
			others = append(others, s)
		}
		before, start = start, end
	}
	for _, s := range textSigns {
		if line.Strings != "" && strings.Contains(line.Strings, strings.ToLower(s.word)) {
			return &s
		}
	}
	return nil
}

func isLetter(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '_' || c >= 0x80
}
