// Package login serves the portal pages for logging in and out, by password, link, passkey or OpenID Connect, and the
// pages on which users manage their own credentials and sessions.
package login

import "bsmtpd/portal/web"

// Register adds the login pages and the pages under /me.
func Register(s *web.Site) {
	s.Mux.HandleFunc("GET /login", s.Public(logInPage))
	s.Mux.HandleFunc("POST /login", s.Public(logIn))
	s.Mux.HandleFunc("GET /login/code", s.Public(codePage))
	s.Mux.HandleFunc("POST /login/code", s.Public(code))
	s.Mux.HandleFunc("POST /login/link", s.Public(sendLink))
	s.Mux.HandleFunc("GET /link", s.Public(linkPage))
	s.Mux.HandleFunc("POST /link", s.Public(link))
	s.Mux.HandleFunc("POST /login/passkey/ask", s.Public(askPasskey))
	s.Mux.HandleFunc("POST /login/passkey", s.Public(byPasskey))
	s.Mux.HandleFunc("GET /login/staff", s.Public(askIssuer))
	s.Mux.HandleFunc("GET "+IssuerPath, s.Public(fromIssuer))
	s.Mux.HandleFunc("POST /logout", s.Public(logOut)) // also works while the rate limit rejects pages
	s.Mux.HandleFunc("GET /language", s.Public(chooseLanguage))
	ownPages(s)
}
