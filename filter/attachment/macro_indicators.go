package attachment

import (
	"regexp"
	"slices"
	"strings"

	"bsmtpd/filter/attachment/vba"
)

// indicator is a word that tells what a macro does.
type indicator struct {
	class     Class
	behavior  string
	keyword   string // as people write it; "_Layout" is the end of a name
	scope     indicatorScope
	reference string // who says so
}

// indicatorScope is where a word counts.
type indicatorScope int

const (
	scopeProcedure         indicatorScope = iota // of a procedure
	scopeProcedureOrModule                       // the same, or of a module with a procedure Main
	scopeCode                                    // outside strings, and not behind a dot
	scopeMember                                  // outside strings
	scopeAnywhere                                // also in strings
	scopeFormula                                 // a function of Excel 4
)

const (
	refVBA         = "learn.microsoft.com/en-us/office/vba/"
	refVBALanguage = refVBA + "language/reference/user-interface-help/"
	refExcel4      = "learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls/00b5dd7d-51ca-4938-b7b7-483fe0e5933b"
	refNone        = "ours"

	runsOnOpen        = "runs when the document is opened"
	runsOnClose       = "runs when the document is closed"
	runsOnNew         = "runs when a new document is created from this one"
	runsOnStartOrExit = "runs when the application starts or exits"
	runsOnDisplay     = "runs when the document is displayed"
	runsOnRecalc      = "runs when a sheet is recalculated" // as Excel does when it opens one that holds the time

	writesFiles    = "writes or deletes files"
	accessesFiles  = "accesses files"
	copiesMacros   = "copies macros"
	startsPrograms = "starts programs"
)

// indicators are all of them. What honest order forms do as well is not here: CreateObject, GetObject,
// SaveAs, Environ, Declare.
var indicators = []indicator{
	{AutoMacros, runsOnOpen, "AutoOpen", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnClose, "AutoClose", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnNew, "AutoNew", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnStartOrExit, "AutoExec", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnStartOrExit, "AutoExit", scopeProcedureOrModule, refVBA + "word/concepts/customizing-word/auto-macros"},
	{AutoMacros, runsOnOpen, "Document_Open", scopeProcedure, refVBA + "api/word.document.open"},
	{AutoMacros, runsOnClose, "Document_Close", scopeProcedure, refVBA + "api/word.document.close(even)"},
	{AutoMacros, runsOnNew, "Document_New", scopeProcedure, refVBA + "api/word.document.new"},

	// Excel, and PowerPoint's add-ins (powerpoint/concepts/auto-macros there).
	{AutoMacros, runsOnOpen, "Auto_Open", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnClose, "Auto_Close", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnDisplay, "Auto_Activate", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnDisplay, "Auto_Deactivate", scopeProcedure, refVBA + "api/excel.workbook.runautomacros"},
	{AutoMacros, runsOnOpen, "Workbook_Open", scopeProcedure, refVBA + "api/excel.workbook.open"},
	{AutoMacros, runsOnClose, "Workbook_BeforeClose", scopeProcedure, refVBA + "api/excel.workbook.beforeclose"},
	{AutoMacros, runsOnDisplay, "Workbook_Activate", scopeProcedure, refVBA + "api/excel.workbook.activate(even)"},
	{AutoMacros, runsOnDisplay, "Workbook_Deactivate", scopeProcedure, refVBA + "api/excel.workbook.deactivate"},
	{AutoMacros, runsOnDisplay, "Workbook_WindowActivate", scopeProcedure, refVBA + "api/excel.workbook.windowactivate"},

	{AutoMacros, runsOnRecalc, "Workbook_SheetCalculate", scopeProcedure, refVBA + "api/excel.workbook.sheetcalculate"},
	{AutoMacros, runsOnRecalc, "Worksheet_Calculate", scopeProcedure, refVBA + "api/excel.worksheet.calculate(even)"},

	// Publisher, then Visio.
	{AutoMacros, runsOnClose, "Document_BeforeClose", scopeProcedure, refVBA + "api/publisher.document.beforeclose"},
	{AutoMacros, runsOnOpen, "Document_RunModeEntered", scopeProcedure, refVBA + "api/visio.document.runmodeentered"},
	{AutoMacros, runsOnOpen, "Document_DocumentOpened", scopeProcedure, refVBA + "api/visio.document.documentopened"},
	{AutoMacros, runsOnNew, "Document_DocumentCreated", scopeProcedure, refVBA + "api/visio.document.documentcreated"},
	{AutoMacros, runsOnClose, "Document_BeforeDocumentClose", scopeProcedure, refVBA + "api/visio.document.beforedocumentclose"},

	// Controls that lie on a page. Their other events wait for somebody who clicks or types.
	{AutoMacros, runsOnDisplay, "_Layout", scopeProcedure, refVBALanguage + "layout-event"},
	{AutoMacros, runsOnDisplay, "_Painted", scopeProcedure, refNone},
	{AutoMacros, runsOnDisplay, "_Painting", scopeProcedure, refNone},

	{SuspiciousMacros, writesFiles, "Kill", scopeCode, refVBALanguage + "kill-statement"},
	{SuspiciousMacros, writesFiles, "FileCopy", scopeCode, refVBALanguage + "filecopy-statement"},
	{SuspiciousMacros, writesFiles, "Open", scopeCode, refVBALanguage + "open-statement"},
	{SuspiciousMacros, writesFiles, "Put", scopeCode, refVBALanguage + "put-statement"},
	{SuspiciousMacros, writesFiles, "Name", scopeCode, refVBALanguage + "name-statement"},
	{SuspiciousMacros, writesFiles, "MkDir", scopeCode, refVBALanguage + "mkdir-statement"},
	{SuspiciousMacros, writesFiles, "RmDir", scopeCode, refVBALanguage + "rmdir-statement"},
	{SuspiciousMacros, accessesFiles, "FileSystemObject", scopeAnywhere, refVBALanguage + "filesystemobject-object"},
	{SuspiciousMacros, accessesFiles, "ADODB.Stream", scopeAnywhere, refNone},
	{SuspiciousMacros, writesFiles, "URLDownloadToFile", scopeAnywhere, refNone},

	{SuspiciousMacros, copiesMacros, "VBProject", scopeMember, refVBA + "api/excel.workbook.vbproject"},
	{SuspiciousMacros, copiesMacros, "VBComponents", scopeMember, refNone},
	{SuspiciousMacros, copiesMacros, "CodeModule", scopeMember, refNone},
	{SuspiciousMacros, copiesMacros, "OrganizerCopy", scopeMember, refVBA + "api/word.application.organizercopy"},
	{SuspiciousMacros, copiesMacros, "MacroCopy", scopeMember, refNone}, // of WordBasic
	{SuspiciousMacros, copiesMacros, "StartupPath", scopeMember, refVBA + "api/excel.application.startuppath"},
	{SuspiciousMacros, copiesMacros, "XLSTART", scopeAnywhere, refNone},

	{SuspiciousMacros, startsPrograms, "Shell", scopeCode, refVBALanguage + "shell-function"},
	{SuspiciousMacros, startsPrograms, "ShellExecute", scopeMember, refNone},
	{SuspiciousMacros, startsPrograms, "WScript.Shell", scopeAnywhere, refNone},
	{SuspiciousMacros, startsPrograms, "Shell.Application", scopeAnywhere, refNone},
	{SuspiciousMacros, startsPrograms, "PowerShell", scopeAnywhere, refNone},
	{SuspiciousMacros, startsPrograms, "winmgmts", scopeAnywhere, refNone},

	{SuspiciousMacros, startsPrograms, "EXEC", scopeFormula, refExcel4},
	{SuspiciousMacros, startsPrograms, "CALL", scopeFormula, refExcel4},
	{SuspiciousMacros, startsPrograms, "REGISTER", scopeFormula, refExcel4},
	{SuspiciousMacros, writesFiles, "FWRITE", scopeFormula, refExcel4},
	{SuspiciousMacros, writesFiles, "FWRITELN", scopeFormula, refExcel4},
}

// statementPatterns are how a line looks in which an everyday word is one of those above.
var statementPatterns = map[string]*regexp.Regexp{
	"Open":  regexp.MustCompile(`\bopen\b.*\bfor\s+(output|append)\b`),
	"Put":   regexp.MustCompile(`\bput\s*#?\s*\w+\s*,.*,`),
	"Name":  regexp.MustCompile(`(^|:|\b(then|else))\s*name\s+[^=\s].*\sas\s`),
	"Shell": regexp.MustCompile(`\bshell\b\s*[("\w]`),
}

// Where to look signs up, by their words in small letters.
var (
	autoRunIndicators = indexIndicators(scopeProcedure, scopeProcedureOrModule)
	callIndicators    = indexIndicators(scopeCode, scopeMember, scopeAnywhere)
	formulaIndicators = indexIndicators(scopeFormula)
	stringIndicators  = slices.DeleteFunc(slices.Clone(indicators), func(ind indicator) bool { return ind.scope != scopeAnywhere })
)

func indexIndicators(scopes ...indicatorScope) map[string]*indicator {
	out := map[string]*indicator{}
	for _, ind := range indicators {
		if slices.Contains(scopes, ind.scope) {
			out[strings.ToLower(ind.keyword)] = &ind
		}
	}
	return out
}

// matchAutoRun is the sign in the name of a procedure, which is in small letters; nil: there is none.
func matchAutoRun(module, procedure string) *indicator {
	if ind := autoRunIndicators[procedure]; ind != nil {
		return ind
	}
	if ind := autoRunIndicators[strings.ToLower(module)]; ind != nil && ind.scope == scopeProcedureOrModule && procedure == "main" {
		return ind
	}
	if i := strings.LastIndexByte(procedure, '_'); i > 0 && procedure[:i] != "userform" {
		return autoRunIndicators[procedure[i:]]
	}
	return nil
}

// matchCall is the first sign in a line of code; nil: there is none.
func matchCall(line vba.Line) *indicator {
	code, prevStart := line.Code, 0 // where the word before begins
	var rejected []*indicator       // everyday words that mean nothing in this line
	for start := 0; start < len(code); start++ {
		if !isIdentChar(code[start]) {
			continue
		}
		end := start
		for end < len(code) && isIdentChar(code[end]) {
			end++
		}
		member := start > 0 && code[start-1] == '.'
		ind := callIndicators[code[start:end]]
		if member && ind == nil {
			ind = callIndicators[code[prevStart:end]] // such as adodb.stream
		}
		if ind != nil && !(ind.scope == scopeCode && member && code[prevStart:start] != "vba.") && !slices.Contains(rejected, ind) {
			if pattern := statementPatterns[ind.keyword]; pattern == nil || pattern.MatchString(code) {
				return ind
			}
			rejected = append(rejected, ind)
		}
		prevStart, start = start, end
	}
	for _, ind := range stringIndicators {
		if line.Strings != "" && strings.Contains(line.Strings, strings.ToLower(ind.keyword)) {
			return &ind
		}
	}
	return nil
}

func isIdentChar(c byte) bool {
	return c >= 'a' && c <= 'z' || c >= '0' && c <= '9' || c == '_' || c >= 0x80
}
