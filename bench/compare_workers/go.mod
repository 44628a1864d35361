module commits

go 1.22

require baton v0.0.0

replace baton => ../../clients/go
