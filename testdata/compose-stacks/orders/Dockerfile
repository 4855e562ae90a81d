FROM python:3.11
RUN python3 -c 'import psycopg2' || pip install --no-cache-dir psycopg2-binary
COPY web.py /
CMD ["python3", "/web.py"]
