#!/bin/sh
# What the services of the shop share.

fixed() {
    case " ${FIX:-} " in *" $1 "* | *" all "*) true ;; *) false ;; esac
}

# Asks another service, for at most three seconds.
ask() {
    timeout 3 wget -q -O - "http://$1:8000/$2"
}

answer() {
    printf 'Status: %s\r\nContent-Type: text/plain\r\n\r\n%s\n' "$1" "$2"
    exit
}
