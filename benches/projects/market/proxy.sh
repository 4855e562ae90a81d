#!/bin/sh
# Writes the configuration of the proxy, and starts it.
case " $FIX " in *" timeout "* | *" all "*) page_timeout=3s ;; *) page_timeout=60s ;; esac
cat >/etc/nginx/conf.d/default.conf <<END
server {
    listen 80;
    proxy_connect_timeout 1s;
    proxy_read_timeout 3s;
    location = / { proxy_pass http://web:8000; proxy_read_timeout $page_timeout; }
    location / { proxy_pass http://web:8000; }
    location /search { proxy_pass http://search:8000; }
    location /suggest { proxy_pass http://search:8000; }
}
END
exec nginx -g 'daemon off;'
