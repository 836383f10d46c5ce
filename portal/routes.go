package portal

import "net/http"

// routes is every page.
func (s *Server) routes() {
	s.mux.HandleFunc("GET /static/", s.file)
	s.mux.HandleFunc("GET /login", s.open(logInPage))
	s.mux.HandleFunc("POST /login", s.open(logIn))
	s.mux.HandleFunc("GET /login/code", s.open(codePage))
	s.mux.HandleFunc("POST /login/code", s.open(code))
	s.mux.HandleFunc("POST /login/link", s.open(sendLink))
	s.mux.HandleFunc("GET /link", s.open(linkPage))
	s.mux.HandleFunc("POST /link", s.open(link))
	s.mux.HandleFunc("POST /login/passkey/ask", s.open(askPasskey))
	s.mux.HandleFunc("POST /login/passkey", s.open(byPasskey))
	s.mux.HandleFunc("GET /login/staff", s.open(askIssuer))
	s.mux.HandleFunc("GET "+IssuerPath, s.open(fromIssuer))
	s.mux.HandleFunc("POST /logout", s.open(logOut)) // also works while the rate limit rejects pages
	s.mux.HandleFunc("GET /language", s.open(chooseLanguage))

	s.mux.HandleFunc("GET /{$}", s.known(first))
	s.mux.HandleFunc("GET /", s.known(func(v *visit) error { return noPage() }))
	s.mux.HandleFunc("GET /favicon.ico", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })

	s.ownPages()
	s.staffPages()
	s.customerPages()
	s.eventPages()
}

// customer adds a page about one account: under /my for its customer, and under /as/LOGIN for a partner
// who brought him, and for the provider's people, who see what he sees.
func (s *Server) customer(pattern string, p page) {
	method, path := cut(pattern)
	s.mux.HandleFunc(method+" /my"+path, s.known(func(v *visit) error {
		if v.me.Account == "" {
			return noPage()
		}
		v.base = "/my"
		return p(v)
	}))
	s.mux.HandleFunc(method+" /as/{account}"+path, s.known(func(v *visit) error { return s.onBehalf(v, p) }))
}
